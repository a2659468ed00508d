apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: evenkeel
spec:
  # Scaling does not change who is a member: docs/membership.md.
  replicas: 3
  serviceName: evenkeel-members
  # No member is ready before a second one runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: evenkeel}
  template:
    metadata:
      labels: {app.kubernetes.io/name: evenkeel}
    spec:
      automountServiceAccountToken: false
      # A service called etcd would set variables that begin with ETCD_.
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: evenkeel}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: evenkeel
          image: localhost/evenkeel
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: SET, value: evenkeel}
            - {name: SERVICE, value: evenkeel-members}
            - {name: DOMAIN, value: $(SERVICE).$(NAMESPACE).svc}
            - {name: SCHEME, value: http}
            - {name: ETCD_AUTO_COMPACTION_RETENTION, value: 8h}
          command:
            - evenkeel
            - --name=$(POD)
            - --data-dir=/var/lib/etcd/data
            - --listen-client-urls=$(SCHEME)://0.0.0.0:2379
            - --advertise-client-urls=$(SCHEME)://$(POD).$(DOMAIN):2379
            - --listen-peer-urls=$(SCHEME)://0.0.0.0:2380
            - --initial-advertise-peer-urls=$(SCHEME)://$(POD).$(DOMAIN):2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - "--initial-cluster=\
              $(SET)-0=$(SCHEME)://$(SET)-0.$(DOMAIN):2380,\
              $(SET)-1=$(SCHEME)://$(SET)-1.$(DOMAIN):2380,\
              $(SET)-2=$(SCHEME)://$(SET)-2.$(DOMAIN):2380"
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {port: 2381, path: /livez}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 300
          livenessProbe:
            httpGet: {port: 2381, path: /livez}
            timeoutSeconds: 10
            failureThreshold: 8
          readinessProbe:
            httpGet: {port: 2381, path: /readyz}
            periodSeconds: 2
            timeoutSeconds: 10
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: evenkeel
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: evenkeel}
