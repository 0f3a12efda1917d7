# The package for Nomad clients. `make release` builds it with tools/release/packages, and the paths are relative to
# that directory. The package owns only its copy of the programs. Its scripts leave everything else to client-setup.
name: nomad-kubelet-client
description: |-
  Lets a Nomad client run the pods of nomad-kubelet
  It installs the agent, the runtime and their settings for Nomad and Docker.
  These enable Nomad's raw_exec driver and Docker volumes, which give root on
  this machine to everybody who can submit jobs.
version: ${VERSION}
version_schema: none
release: "1"
arch: ${ARCH}
section: admin
maintainer: The nomad-kubelet project
license: MPL-2.0
# There are no dependencies, because Nomad and Docker come under many names, and often without a package.

contents:
  - {dst: /usr/lib/nomad-kubelet, type: dir}
  - &program
    src: ${PROGRAMS}/nomad-kubelet
    dst: /usr/lib/nomad-kubelet/nomad-kubelet
    expand: true
    file_info: {mode: 0755}
  - {<<: *program, src: "${PROGRAMS}/nomad-kubelet-agent", dst: /usr/lib/nomad-kubelet/nomad-kubelet-agent}
  - {<<: *program, src: "${PROGRAMS}/nomad-kubelet-runtime", dst: /usr/lib/nomad-kubelet/nomad-kubelet-runtime}
  - {<<: *program, src: "${PROGRAMS}/nomad-kubelet-guest", dst: /usr/lib/nomad-kubelet/nomad-kubelet-guest}
  - {<<: *program, src: "${PROGRAMS}/netbridge", dst: /usr/lib/nomad-kubelet/netbridge}
  - {<<: *program, src: "${PROGRAMS}/netbridge-ipam", dst: /usr/lib/nomad-kubelet/netbridge-ipam}
  - {src: /usr/lib/nomad-kubelet/nomad-kubelet, dst: /usr/bin/nomad-kubelet, type: symlink}
  - {dst: /usr/share/doc/nomad-kubelet-client, type: dir}
  - {src: ../../../LICENSE, dst: /usr/share/doc/nomad-kubelet-client/copyright, file_info: {mode: 0644}}

# No script runs after a removal, so a purge deletes nothing more.
scripts:
  preremove: ../../../deploy/packages/remove.sh
overrides:
  rpm:
    suggests: [qemu-img, edk2-ovmf] # for the disks of other hypervisors, and for UEFI
  deb:
    suggests: [qemu-utils, ovmf]
    scripts:
      postinstall: ../../../deploy/packages/setup.sh

# Debian 11 cannot read zstd, and the higher levels of gzip are slow.
deb:
  compression: gzip:1
rpm:
  compression: gzip:1
  buildhost: localhost
  scripts:
    # At the end of the transaction, which may also install Nomad.
    posttrans: ../../../deploy/packages/setup.sh
