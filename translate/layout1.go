package translate

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// This file has what only jobs with [LayoutVersion] need. In such a job, Nomad pulls the image and builds the
// environment.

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
			out[i] = b.used.variables.expand(s, c.env.reference).config()
		}
		c.config[f.key] = out
	}
}

// pull makes Nomad pull the container's image.
func (b *builder) pull(c *container) {
	image := c.Image
	if name, digest, ok := strings.Cut(image, "@"); ok && strings.LastIndex(name, ":") > strings.LastIndex(name, "/") {
		image = name[:strings.LastIndex(name, ":")] + "@" + digest // Nomad would pull the tag
	}
	// Nomad's default cancels a pull after 5 minutes. It still cancels one that makes no progress.
	c.config["image"], c.config["image_pull_timeout"] = escapeHCL(image), "24h"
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

// reference resolves $(NAME) in a container's command and args. If the value of the variable NAME is known during
// translation, it returns that value. Otherwise it returns a reference to the variable, which Nomad replaces when the
// task starts.
func (e *environment) reference(name string) (text, bool) {
	if known, ok := e.references[name]; ok {
		return known, true
	}
	v, ok := e.lookup(name)
	if !ok {
		return nil, false
	}
	e.references[name] = text{{env: cmp.Or(e.names[name], name)}}
	if s, ok := v.static(); ok {
		e.references[name] = literal(s)
	}
	return e.references[name], true
}

// nomadVariableName matches the names that Nomad accepts in environment templates (github.com/hashicorp/go-envparse).
// The job uses these templates for values from ConfigMaps and Secrets.
var nomadVariableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_./]*$`)

// encodeName records a substitute name for an environment variable whose name Nomad does not accept. The runtime
// restores the original name in the container. encodeName reports whether a substitute is possible: this requires the
// docker driver, and an original name that is valid in Kubernetes.
func (b *builder) encodeName(c *container, name string) bool {
	if !kubernetesVariableName.MatchString(name) || b.runtime.Driver != DriverDocker {
		return false
	}
	c.env.names[name] = runtimespec.EncodeName(name)
	return true
}

// deliverEnv adds the environment variables to the task. Most go into its env block, but two kinds need a template:
//   - Values from ConfigMaps and Secrets must not appear in the job. The template reads them from a Nomad Variable.
//   - Values that contain "${" cannot be escaped in the env block.
func (b *builder) deliverEnv(c *container, e *environment) {
	plain := map[string]string{}
	late := map[string]text{}
	if b.runtime.Driver == DriverDocker {
		maps.Copy(late, b.login(c.Image, c.config))
	}
	for name, v := range e.services {
		if _, own := e.values[name]; own {
			continue
		}
		if b.runtime.Driver == DriverDocker && runtimespec.Reserved(name) {
			name = runtimespec.EncodeName(name)
		}
		plain[name] = v
	}
	for _, name := range sortedKeys(e.values) {
		v := e.values[name]
		known := cmp.Or(e.names[name], name)
		if s, ok := v.plainEnv(); ok {
			plain[known] = s
		} else {
			late[known] = v
		}
	}
	if len(plain) > 0 {
		c.task.Env = plain
	}
	if len(late) > 0 {
		c.task.Templates = append(c.task.Templates, b.envTemplate(late))
	}
}

// envTemplate returns a template for the variables that the task's env block cannot express, such as Secret values.
func (b *builder) envTemplate(env map[string]text) *api.Template {
	var lines []string
	var values []text
	for _, name := range sortedKeys(env) {
		lines, values = append(lines, name+"={{ "+env[name].template()+" | toJSON }}\n"), append(values, env[name])
	}
	return &api.Template{
		EmbeddedTmpl: new(b.inVariable(strings.Join(lines, ""), values...)),
		DestPath:     new("secrets/k8s/env"), Envvars: new(true),
		// Do not restart the task when a value changes. As in Kubernetes, a running process keeps its environment.
		ChangeMode: new("noop"), Wait: templateWait(),
	}
}

// inVariable wraps the template text in a "with nomadVar" block if any of the values is read from the job's Nomad
// Variable.
func (b *builder) inVariable(data string, values ...text) string {
	if !slices.ContainsFunc(values, text.projected) {
		return data
	}
	return `{{ with nomadVar ` + strconv.Quote(VariablePath(*b.job.ID)) + ` }}` + data + `{{ end }}`
}

// templateWait returns how long Nomad waits to update a template's file after a value changes. Without this setting,
// Nomad waits 5 s.
func templateWait() *api.WaitConfig {
	return &api.WaitConfig{Min: new(100 * time.Millisecond), Max: new(time.Second)}
}

func (t text) projected() bool {
	return slices.ContainsFunc(t, func(s segment) bool { return s.item != "" })
}

// plainEnv formats t as a value for the task's env block. A client attribute becomes a reference that Nomad fills in,
// such as ${attr.cpu.arch}.
//
// ok is false if t contains something that an env block cannot express:
//   - a reference to a Secret or ConfigMap value (an [Item])
//   - a reference to an environment variable
//   - a literal "${", which cannot be escaped there
func (t text) plainEnv() (value string, ok bool) {
	var b strings.Builder
	for _, s := range t {
		switch {
		case s.item != "" || s.env != "":
			return "", false
		case s.attribute != "":
			b.WriteString("${" + s.attribute + "}")
		case strings.Contains(s.lit, "${"):
			return "", false
		default:
			b.WriteString(s.lit)
		}
	}
	// Check the joined text, too. For example, the literals "$" and "{x}" together form "${x}", which Nomad would
	// interpolate.
	v := b.String()
	references := 0
	for _, s := range t {
		if s.attribute != "" {
			references++
		}
	}
	if strings.Count(v, "${") != references || strings.Contains(v, "$${") {
		return "", false
	}
	return v, true
}

// config formats t for a driver's config block, where Nomad evaluates HCL templates.
func (t text) config() string {
	var b, lit strings.Builder
	for _, s := range t {
		if s.attribute == "" && s.env == "" {
			lit.WriteString(s.lit)
			continue
		}
		v := escapeHCL(lit.String())
		// The code below appends "${...}". A $ or % directly before it would turn off the interpolation. So write that
		// sign as an HCL expression, such as ${"$"}.
		if strings.HasSuffix(v, "$") || strings.HasSuffix(v, "%") {
			v = v[:len(v)-1] + `${"` + v[len(v)-1:] + `"}`
		}
		b.WriteString(v)
		lit.Reset()
		if s.env != "" {
			b.WriteString(`${env[` + hclString(s.env) + `]}`)
		} else {
			b.WriteString("${" + s.attribute + "}")
		}
	}
	b.WriteString(escapeHCL(lit.String()))
	return b.String()
}

// template returns t as a Go template expression. If t refers to the job's Nomad Variable, the expression must be used
// inside a "with nomadVar" block.
func (t text) template() string {
	parts := make([]string, 0, len(t))
	for _, s := range t {
		switch {
		case s.item != "":
			parts = append(parts, itemExpr(s.item))
		case s.attribute != "":
			parts = append(parts, `(env "`+s.attribute+`")`)
		default:
			parts = append(parts, strconv.Quote(s.lit))
		}
	}
	switch len(parts) {
	case 0:
		return `""`
	case 1:
		return parts[0]
	}
	return `printf "` + strings.Repeat("%s", len(parts)) + `" ` + strings.Join(parts, " ")
}

// itemExpr returns a template expression that reads and decodes one value of the job's Nomad Variable.
//
// The expression uses `index`, so that a missing key gives an empty string instead of an error. After a template error,
// Nomad stops updating all templates of the task.
func itemExpr(key string) string {
	return `((index . "` + key + `").Value | base64Decode)`
}

// hclString returns s as an HCL string literal.
func hclString(s string) string {
	r := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "${", "$${", "%{", "%%{")
	return `"` + r.Replace(s) + `"`
}
