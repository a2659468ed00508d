# For clients: the members that are ready. It has the StatefulSet's name, which names.yaml relies on.
apiVersion: v1
kind: Service
metadata:
  name: evenkeel
spec:
  selector: {app.kubernetes.io/name: evenkeel}
  ports:
    - {name: client, port: 2379}
---
# A name for each member, which the others need before it can be ready.
apiVersion: v1
kind: Service
metadata:
  name: evenkeel-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: evenkeel}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
---
# The peer port for members, the client port for this namespace, metrics for all.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: evenkeel
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: evenkeel}
  ingress:
    - ports: [{port: 2380}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: evenkeel}
    - ports: [{port: 2379}]
      from: [{podSelector: {}}]
    - ports: [{port: 2381}]
