# The arguments of `podman run` for a pod's container, one a line: what a kubelet would make of it.
# Host paths and claims lie below $node.
def expand($variables): gsub("\\$\\((?<name>\\w+)\\)"; $variables[.name] // error("\(.name) is not defined yet"));

. as $pod
| .spec.containers[0]
| (reduce .env[]? as $one ({}; . as $known | .[$one.name] = (
    if $one.valueFrom then $pod | getpath($one.valueFrom.fieldRef.fieldPath / ".") else $one.value | expand($known) end
  ))) as $variables
| ($variables | to_entries[] | "--env=\(.key)=\(.value)"),
  "--network=\(if $pod.spec.hostNetwork then "host" else "ns:/run/netns/\($pod.metadata.name)" end)",
  ($pod.spec.securityContext + .securityContext
    | (select(.runAsUser) | "--user=\(.runAsUser):\(.runAsGroup)"),
      (select(.readOnlyRootFilesystem) | "--read-only", "--read-only-tmpfs=false"),
      (select(.allowPrivilegeEscalation == false) | "--security-opt=no-new-privileges"),
      "--cap-drop=\(.capabilities.drop[]?)"),
  (.volumeMounts[] as $mount | $pod.spec.volumes[] | select(.name == $mount.name)
    | "--volume=\($node)/\(.hostPath.path // .persistentVolumeClaim.claimName):\($mount.mountPath):\(if $mount.readOnly then "ro" else "rw" end)"),
  .image,
  (.command[] | expand($variables))
