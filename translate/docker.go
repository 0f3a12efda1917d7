package translate

import (
	"cmp"
	"slices"
)

// ownAllocation is replaced by Nomad with the ID of the task's allocation.
const ownAllocation = "${NOMAD_ALLOC_ID}"

// dockerTask sets the configuration of Nomad's docker driver (drivers/docker/config.go).
func (b *builder) dockerTask(c *container) {
	b.environment(c)
	if c.Image == "" {
		b.reject(c.path+".image", "is required")
	}
	if b.hasInputs() {
		b.aliasTask(c, cmp.Or(c.runtimeSpec.Allocation, ownAllocation))
	} else {
		b.pull(c)
		b.command(c)
	}
	// Disable the image's health check, because a kubelet ignores it.
	c.config["healthchecks"] = []map[string]any{{"disable": true}}
	if c.WorkingDir != "" {
		c.config["work_dir"] = escapeHCL(c.WorkingDir)
	}
	if c.TTY {
		c.config["tty"] = true
	}
	switch {
	case c.Stdin && c.StdinOnce && !c.TTY: // a terminal has no end of input, so stdinOnce does not apply to it
		c.runtimeSpec.StdinOnce = true
	case c.Stdin:
		c.config["interactive"] = true
	}
	b.setHosts(c)
	b.security(c)
	if s := b.pod.Spec.SecurityContext; s != nil && c.runtimeSpec.Group != nil || b.strictGroups() {
		if c.runtimeSpec.StrictGroups = b.strictGroups(); c.runtimeSpec.StrictGroups {
			b.requireCurrentClient()
		}
		c.runtimeSpec.OtherGroups = slices.Clone(s.SupplementalGroups)
		if s.FSGroup != nil {
			c.runtimeSpec.OtherGroups = append(c.runtimeSpec.OtherGroups, *s.FSGroup)
		}
	}
	b.mounts(c)
}

// pullSecrets returns the names of the pod's imagePullSecrets that exist.
func (b *builder) pullSecrets() (have []string) {
	for _, s := range b.pod.Spec.ImagePullSecrets {
		_, ok := b.in.Secrets[s.Name]
		switch {
		case s.Name == "":
		case ok || b.in.Offline:
			have = append(have, s.Name)
		default:
			// The kubelet continues without the secret, too.
			b.note("spec.imagePullSecrets", "secret %q not found; attempting to pull without it", s.Name)
		}
	}
	return have
}

// credentials adds two items to refs: the user name and the password for the image's registry. It returns their lookup
// keys. If none of the pod's imagePullSecrets exists, it adds nothing and returns empty keys.
func (b *builder) credentials(refs *items, image string) (usernameKey, passwordKey string) {
	have := b.pullSecrets()
	if len(have) == 0 || image == "" {
		return "", ""
	}
	part := func(name string) string {
		return refs.add(Item{Registry: &RegistryRef{Secrets: have, Image: image, Part: name}, Optional: true})
	}
	return part("username"), part("password")
}
