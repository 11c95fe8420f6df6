name: Bug report
description: leat does not behave as documented.
body:
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `leat --version`, or the version in your `go.mod`.
    validations:
      required: true
  - type: textarea
    id: behavior
    attributes:
      label: Observed and expected behavior
      description: Include the exact error, and the log messages around it.
    validations:
      required: true
  - type: textarea
    id: reproduction
    attributes:
      label: Steps to reproduce
      description: Commands, a small program, or a test that uses package `leattest`.
  - type: textarea
    id: setup
    attributes:
      label: Setup
      description: >-
        Embedded or `leat serve`, the number of nodes, the operating system and file system, and the Kafka client with its
        version. `leat serve --check` prints the configuration without secrets. For a cluster, add `leat cluster status`.
