name: Feature request
description: Propose a feature, or a change of the API or a stored format.
body:
  - type: textarea
    id: problem
    attributes:
      label: Problem
      description: The task that you cannot do today, and your workaround.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: Proposal
      description: If Kafka has the feature, name its KIP or config property.
