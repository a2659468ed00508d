# The members' addresses follow an overlay's namePrefix and nameSuffix.
nameReference:
  - kind: Service
    fieldSpecs:
      - {kind: StatefulSet, path: spec/template/spec/containers/env/value}
