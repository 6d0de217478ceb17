name: Bug
description: A call, a command or a page of the manual is wrong.
body:
  - type: markdown
    attributes:
      value: Report a vulnerability privately, as SECURITY.md describes.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: For an error, include its code, message and stack.
    validations:
      required: true
  - type: textarea
    id: reproduction
    attributes:
      label: How to reproduce it
      description: The shortest program or commands, with the config or the options of `open()` or `connect()`. Remove secrets.
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of `concord doctor`
      description: >-
        Run `npx --no-install concord-kv version` and `npx --no-install concord-kv doctor` in your project, if possible while the node runs. The
        output can contain paths and addresses: remove those that are private. If a command fails, paste its error.
      render: text
    validations:
      required: true
  - type: input
    id: system
    attributes:
      label: Operating system, and the bundler or process manager if you use one
    validations:
      required: true
