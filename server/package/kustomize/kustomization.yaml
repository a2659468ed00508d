# Three members on three nodes, without TLS. Overlays: docs/install.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [members.yaml, network.yaml]
configurations: [names.yaml]
images:
  - {name: localhost/evenkeel, newTag: 0.5.0}
