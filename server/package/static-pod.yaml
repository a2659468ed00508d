# The store of a control plane of one node, with kubeadm's certificates: /etc/kubernetes/manifests/etcd.yaml.
# If etcd has already run on the node, keep kubeadm's manifest and follow docs/migration.md instead.
apiVersion: v1
kind: Pod
metadata:
  name: etcd
  namespace: kube-system
  labels: {component: etcd, tier: control-plane}
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  priority: 2000001000
  enableServiceLinks: false
  containers:
    - name: etcd
      image: localhost/evenkeel:0.5.0
      env:
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
      # Before other nodes join, put this node's address in the place of 127.0.0.1 (docs/membership.md).
      command:
        - etcd
        - --name=$(NODE)
        - --data-dir=/var/lib/etcd
        - --listen-client-urls=https://127.0.0.1:2379
        - --advertise-client-urls=https://127.0.0.1:2379
        - --listen-peer-urls=https://127.0.0.1:2380
        - --initial-advertise-peer-urls=https://127.0.0.1:2380
        - --initial-cluster=$(NODE)=https://127.0.0.1:2380
        - --listen-metrics-urls=http://127.0.0.1:2381
        - --watch-progress-notify-interval=5s
        - --client-cert-auth
        - --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
        - --cert-file=/etc/kubernetes/pki/etcd/server.crt
        - --key-file=/etc/kubernetes/pki/etcd/server.key
        - --peer-client-cert-auth
        - --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
        - --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
        - --peer-key-file=/etc/kubernetes/pki/etcd/peer.key
      startupProbe:
        httpGet: {host: 127.0.0.1, port: 2381, path: /livez}
        periodSeconds: 2
        timeoutSeconds: 10
        failureThreshold: 300
      livenessProbe:
        httpGet: {host: 127.0.0.1, port: 2381, path: /livez}
        timeoutSeconds: 10
        failureThreshold: 8
      readinessProbe:
        httpGet: {host: 127.0.0.1, port: 2381, path: /readyz}
        periodSeconds: 2
        timeoutSeconds: 10
      resources:
        requests: {cpu: 100m, memory: 256Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        seccompProfile: {type: RuntimeDefault}
      volumeMounts:
        - {name: data, mountPath: /var/lib/etcd}
        - {name: certificates, mountPath: /etc/kubernetes/pki/etcd, readOnly: true}
  volumes:
    - {name: data, hostPath: {path: /var/lib/etcd, type: DirectoryOrCreate}}
    - {name: certificates, hostPath: {path: /etc/kubernetes/pki/etcd, type: Directory}}
