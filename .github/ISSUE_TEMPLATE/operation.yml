name: Problem with a running store
description: A node does not start, a cluster is unavailable or slow, or data is missing.
body:
  - type: markdown
    attributes:
      value: >-
        If data may be lost or damaged, copy the data directories before you change anything. Do not attach them: they
        contain your values. The output below can contain paths and addresses: remove those that are private. Report a
        vulnerability privately, as SECURITY.md describes.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what came before it?
      description: For example an upgrade, a restart, a full disk or a change of members.
    validations:
      required: true
  - type: textarea
    id: setup
    attributes:
      label: Setup
      description: >-
        One process, `shared`, `thread`, a cluster or PostgreSQL; the plugins; the operating system and the kind of
        disk. `npx --no-install concord-kv config print` shows the config without its secrets.
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of `concord doctor`
      description: Run `npx --no-install concord-kv version` and `npx --no-install concord-kv doctor` on each affected machine.
      render: text
    validations:
      required: true
  - type: textarea
    id: status
    attributes:
      label: Status and logs
      description: The output of `npx --no-install concord-kv status --cluster`, and each node's log from shortly before the problem.
      render: text
