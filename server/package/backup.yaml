# The agent for continuous backups, for the members of kustomize/. It needs the secret of docs/continuous-backup.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: evenkeel-backup
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: evenkeel-backup}
  template:
    metadata:
      labels: {app.kubernetes.io/name: evenkeel-backup}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: agent
          image: localhost/evenkeel:0.5.0
          envFrom:
            - secretRef: {name: evenkeel-backup}
          command:
            - evenkeel-backup
            - run
            - --endpoints=evenkeel-0.evenkeel-members:2379,evenkeel-1.evenkeel-members:2379,evenkeel-2.evenkeel-members:2379
            - --to=$(ARCHIVE)
            - --encrypt-to=$(PUBLIC_KEY)
            - --listen-metrics=0.0.0.0:2383
          ports:
            - {name: metrics, containerPort: 2383}
          livenessProbe:
            httpGet: {port: 2383, path: /metrics}
            timeoutSeconds: 10
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
