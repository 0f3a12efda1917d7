package translate

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// dockerTask sets the configuration of Nomad's docker driver (drivers/docker/config.go).
func (b *builder) dockerTask(c *container) {
	c.config["image"] = escapeHCL(c.Image)
	if c.Image == "" {
		b.reject(c.path+".image", "is required")
	}
	b.pull(c)
	// Disable the image's health check, because a kubelet ignores it.
	c.config["healthchecks"] = []map[string]any{{"disable": true}}
	b.command(c)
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
	b.mounts(c)
}

// command sets the entry point and the arguments. Without a command, the image's entry point is used.
func (b *builder) command(c *container) {
	for _, f := range []struct {
		key  string
		list []string
	}{{"entrypoint", c.Command}, {"args", c.Args}} {
		if len(f.list) == 0 {
			continue
		}
		out := make([]string, len(f.list))
		for i, s := range f.list {
			out[i] = expand(s, c.env.reference).config()
		}
		c.config[f.key] = out
	}
}

// pull sets the pull policy.
func (b *builder) pull(c *container) {
	switch c.ImagePullPolicy {
	case corev1.PullAlways:
		c.config["force_pull"] = true
	case corev1.PullNever:
		b.note(c.path+".imagePullPolicy", "Never is not supported: an image that the client does not have is pulled")
	}
}

// login passes registry credentials to the docker driver if the pod has imagePullSecrets. It returns the environment
// variables from which the driver reads the user name and the password.
func (b *builder) login(image string, config map[string]any) map[string]text {
	username, password := b.credentials(&b.items, image)
	if username == "" {
		return nil
	}
	config["auth"] = []map[string]any{{
		"username": "${" + runtimespec.PullUsername + "}", "password": "${" + runtimespec.PullPassword + "}",
	}}
	return map[string]text{runtimespec.PullUsername: {{item: username}}, runtimespec.PullPassword: {{item: password}}}
}

// credentials adds two items to refs: the user name and the password for the image's registry. It returns their lookup
// keys. If none of the pod's imagePullSecrets exists, it adds nothing and returns empty keys.
func (b *builder) credentials(refs *items, image string) (usernameKey, passwordKey string) {
	var have []string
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
	if len(have) == 0 || image == "" {
		return "", ""
	}
	part := func(name string) string {
		return refs.add(Item{Registry: &RegistryRef{Secrets: have, Image: image, Part: name}, Optional: true})
	}
	return part("username"), part("password")
}
