"""The code of `kubemark`, `kubernetes-conformance` and `kubernetes-skew`."""
