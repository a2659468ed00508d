# shellcheck shell=bash
# Sourced by scripts/package-test for its parts deb and kubernetes: runs the backup agent as docs/continuous-backup.md says.

test_backup_unit() {
    local archive=(--from /srv/archive --identity /root/backup.key) public_key
    claim "the backup agent's unit archives a write, and is restarted after a crash"
    says '' on sh -c 'systemd-analyze verify evenkeel-backup.service 2>&1'
    public_key=$(on evenkeel-backup keygen --out /root/backup.key)
    on install -d -o evenkeel /srv/archive
    sed -i "s|^ARCHIVE=|&/srv/archive|; s|^DAEMON_ARGS=\"|&--encrypt-to $public_key |" machine/etc/default/evenkeel-backup
    on systemctl --quiet enable --now evenkeel-backup
    eventually on evenkeel-backup verify "${archive[@]}"
    on systemctl kill --signal KILL evenkeel-backup
    says OK on etcdctl put archived yes
    eventually says '*create  archived*' on evenkeel-backup log "${archive[@]}"
    refuses 'as that user' on timeout 10 evenkeel-backup run --to /srv/archive --encrypt-to "$public_key"
    says 1 unit NRestarts evenkeel-backup
}

# Needs the three members of test_kubernetes.
test_backup_pod() {
    local s3=http://10.99.0.1:8333 public_key
    local variables=(AWS_ACCESS_KEY_ID=test "AWS_SECRET_ACCESS_KEY=$SRANDOM$SRANDOM" "AWS_ENDPOINT_URL=$s3")
    local tool=(env "${variables[@]}" "${programs:?}/evenkeel-backup") archive=(--from s3://backups/pod --identity backup.key)
    claim "the backup manifests are admitted to that namespace, and the agent's pod archives to S3"
    mkdir s3
    env "${variables[@]}" weed server -s3 -dir=s3 -ip=10.99.0.1 -master.raftHashicorp -master.volumeSizeLimitMB=100 &>s3.log &
    eventually curl -fsS -XPUT --aws-sigv4 aws:amz:us-east-1:s3 -u "test:${variables[1]#*=}" "$s3/backups"
    public_key=$("${tool[@]}" keygen --out backup.key)
    printf '%s\n' "${variables[@]}" ARCHIVE=s3://backups/pod "PUBLIC_KEY=$public_key" >backup.env
    kubectl create secret generic evenkeel-backup --from-env-file backup.env >/dev/null
    sed -E 's/(evenkeel-[0-2])\.(evenkeel-members)/my-\1.my-\2.store.svc/g' "${sources:?}/backup.yaml" |
        kubectl apply --warnings-as-errors -f - -o json >deployment.json
    kubectl create --dry-run=server --warnings-as-errors -f "${sources:?}/backup-job.yaml" >/dev/null
    kubectl get secret "$(jq -r '.spec.template.spec.containers[0].envFrom[0].secretRef.name' deployment.json)" -o json |
        jq '(.data | to_entries | map({name: .key, value: (.value | @base64d)})) as $variables | input.spec.template
            | .metadata.name = "agent" | .spec.containers[0] += {env: $variables, volumeMounts: []}' - deployment.json >agent.json
    add_host agent 10.99.0.200 pods
    start_pod agent
    eventually probe agent 10.99.0.200 liveness
    eventually "${tool[@]}" verify "${archive[@]}"
    says OK engine exec my-evenkeel-0 etcdctl put archived yes
    engine stop --time 30 agent >/dev/null
    says 0 engine inspect --format '{{.State.ExitCode}}' agent
    says '*create  archived*' "${tool[@]}" log "${archive[@]}"
}
