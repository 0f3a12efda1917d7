version: 2
updates:
  # Of the modules in tools, these are our own programs. The others pin the versions that the tests use, such as that of
  # Consul. The version of Nomad is in internal/cli/programs.
  - package-ecosystem: gomod
    directories: [/, /tools/lint, /tools/dashboard, /tools/release, /tools/release/packages]
    schedule: {interval: weekly}
    groups:
      modules: {patterns: ["*"]}
    ignore: # their later versions are not open source; the modules nomad/api and consul/api are
      - dependency-name: github.com/hashicorp/nomad
      - dependency-name: github.com/hashicorp/consul
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
