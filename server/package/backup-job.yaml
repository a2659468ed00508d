# Runs `verify`, `restore` or `undo` beside the agent of backup.yaml. It needs that secret, and one with the private key:
#
#   kubectl create secret generic evenkeel-backup-key --from-file backup.key
#
# Choose the command in `args`, and start the job with `kubectl create -f backup-job.yaml`. `kubectl logs` shows its result.
# The memory is enough for a million small keys, and the volume for 8 GiB of data. Both needs grow in proportion.
apiVersion: batch/v1
kind: Job
metadata:
  generateName: evenkeel-backup-
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: tool
          image: localhost/evenkeel:0.5.0
          command: [evenkeel-backup]
          args:
            - verify
            # - undo
            # - --prefix=/registry/configmaps/default/
            # - --revision=123
            # - --dry-run  # Replace it with --yes once the preview is right.
            #
            # - restore
            # - --out=/data/restored.db  # The file outlasts the job only if `data` is a persistentVolumeClaim.
            - --from=$(ARCHIVE)
            - --identity=/key/backup.key
            - --temp-dir=/data
          envFrom:
            - secretRef: {name: evenkeel-backup}
          env:
            - name: ETCDCTL_ENDPOINTS
              value: evenkeel-0.evenkeel-members:2379,evenkeel-1.evenkeel-members:2379,evenkeel-2.evenkeel-members:2379
          volumeMounts:
            - {name: key, mountPath: /key, readOnly: true}
            - {name: data, mountPath: /data}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      volumes:
        - name: key
          secret: {secretName: evenkeel-backup-key, defaultMode: 0440}
        - name: data
          emptyDir: {sizeLimit: 30Gi}
