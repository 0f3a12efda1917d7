// Package swtpmprofile has the AppArmor profile for the swtpm of a VM. client-setup installs it, and the agent uses it.
//
// swtpm runs in its own mount namespace, and inherits a socket from outside it. AppArmor can allow such a path only with
// the flag attach_disconnected, which a local rule cannot add to the profile of the distribution.
package swtpmprofile

import "github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"

// Name is the name of the profile and of its file.
const Name = "nomad-kubelet-swtpm"

// Text is the profile. It names no program, so it does not apply to other users of swtpm.
const Text = `# nomad-kubelet client-setup overwrites this file. The paths are those in the mount namespace of swtpm.
include <tunables/global>

profile ` + Name + ` flags=(attach_disconnected) {
  include <abstractions/base>

  /**/swtpm mr,
  /**/lib{,64}/** mr,
  owner /state/{,**} rwk,

  # The connections of qemu.
  unix type=stream,
  network unix stream,
  /**/` + vmspec.TPM + ` rw,

  include if exists <local/` + Name + `>
}
`
