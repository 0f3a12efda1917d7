package translate

import (
	"fmt"
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// environment contains the environment variables of a container.
type environment struct {
	values   map[string]text
	services map[string]string
	// names has an entry for each variable whose name Nomad does not accept. The value is the encoded name that the
	// job uses instead; see encodeName.
	names map[string]string
	// references caches the results of [environment.reference].
	references map[string]text
	// partial is true if a dry run lacks the keys of an envFrom.
	partial bool
}

// lookup resolves $(NAME). As in the kubelet, the container's own variables take precedence over the variables that
// are generated for Kubernetes Services.
func (e *environment) lookup(name string) (text, bool) {
	if v, ok := e.values[name]; ok {
		return v, true
	}
	if v, ok := e.services[name]; ok {
		return literal(v), true
	}
	return nil, false
}

// environment collects the variables of a container. It follows the kubelet's makeEnvironmentVariables
// (pkg/kubelet/kubelet_pods.go).
func (b *builder) environment(c *container) {
	b.variables(c)
	if !b.hasInputs() {
		b.deliverEnv(c, c.env)
	}
}

// variables collects the container's environment variables from services, envFrom and env, and stores them in c.env.
func (b *builder) variables(c *container) {
	e := &environment{values: map[string]text{}, names: map[string]string{}, references: map[string]text{}}
	c.env = e
	if b.services == nil {
		b.services = b.serviceEnv()
	}
	used := &b.used.variables
	for name, value := range b.services {
		if !used.count(len(name)+len(value), 0) {
			return
		}
	}
	e.services = b.services
	for i := range c.EnvFrom {
		b.envFrom(c, e, &c.EnvFrom[i])
	}
	for i := range c.Env {
		v := &c.Env[i]
		field := c.path + ".env[" + v.Name + "]"
		value, ok := b.envValue(c, e, v, field)
		if !used.count(len(v.Name), 0) || v.Value == "" && !used.countText(value) {
			return
		}
		if !ok {
			continue
		}
		if reason := b.invalidName(v.Name); reason != "" && !b.encodeName(c, v.Name) {
			b.reject(field, "%s", reason)
			continue
		}
		e.values[v.Name] = value
	}
}

// envInFiles reports whether the environment travels with the pod's files, and not through Nomad.
func (b *builder) envInFiles() bool { return b.hasInputs() || b.runtime.Driver == DriverQemu }

// envItems returns the list that collects the environment's references to Secrets and ConfigMaps.
func (b *builder) envItems() *items {
	if b.envInFiles() {
		return &b.fileItems
	}
	return &b.items
}

func (b *builder) envValue(c *container, e *environment, v *corev1.EnvVar, field string) (text, bool) {
	if v.Value != "" {
		return b.used.variables.expand(v.Value, e.lookup), true
	}
	from := v.ValueFrom
	switch {
	case from == nil:
		return literal(""), true
	case from.FieldRef != nil:
		t, err := b.fieldValue(from.FieldRef.FieldPath)
		if err != nil {
			b.reject(field+".valueFrom.fieldRef", "%v", err)
			return nil, false
		}
		return t, true
	case from.ResourceFieldRef != nil:
		s, err := b.resourceValue(c, from.ResourceFieldRef, field+".valueFrom.resourceFieldRef")
		if err != nil {
			b.reject(field+".valueFrom.resourceFieldRef", "%v", err)
			return nil, false
		}
		return literal(s), true
	case from.ConfigMapKeyRef != nil:
		r := from.ConfigMapKeyRef
		if !b.hasKey(kindConfigMap, r.Name, r.Key, isTrue(r.Optional)) {
			return nil, false
		}
		return text{{item: b.envItems().add(Item{ConfigMap: &KeyRef{r.Name, r.Key}, Optional: isTrue(r.Optional)})}}, true
	case from.SecretKeyRef != nil:
		r := from.SecretKeyRef
		if !b.hasKey(kindSecret, r.Name, r.Key, isTrue(r.Optional)) {
			return nil, false
		}
		return text{{item: b.envItems().add(Item{Secret: &KeyRef{r.Name, r.Key}, Optional: isTrue(r.Optional)})}}, true
	case from.FileKeyRef != nil:
		return b.fileValue(c, v, field+".valueFrom.fileKeyRef")
	}
	return literal(""), true
}

// envFrom adds a variable for each key of a ConfigMap or Secret. Like older kubelets, it skips a key that results in
// an invalid variable name, and reports this to the user (as a [Note]).
func (b *builder) envFrom(c *container, e *environment, from *corev1.EnvFromSource) {
	var kind objectKind
	var name string
	var optional bool
	switch {
	case from.ConfigMapRef != nil:
		kind, name, optional = kindConfigMap, from.ConfigMapRef.Name, isTrue(from.ConfigMapRef.Optional)
	case from.SecretRef != nil:
		kind, name, optional = kindSecret, from.SecretRef.Name, isTrue(from.SecretRef.Optional)
	default:
		return
	}
	keys, known := b.objectKeys(kind, name, optional)
	if !known && b.in.Offline {
		e.partial = true
		b.note(c.path+".envFrom", "the keys of %s %q are unknown in a dry run, so its variables are left out", kind, name)
	}
	for _, key := range keys {
		if !b.used.variables.count(len(from.Prefix)+len(key), 1) {
			return
		}
		if b.isBinary(kind, name, key) {
			continue // as the kubelet does
		}
		variable := from.Prefix + key
		it := kind.item(name, key, true)
		if reason := b.invalidName(variable); reason != "" && !b.encodeName(c, variable) {
			b.note(c.path+".envFrom", "%s %q: variable %q is left out: %s", kind, name, variable, reason)
			continue
		}
		e.values[variable] = text{{item: b.envItems().add(it)}}
	}
}

// kubernetesVariableName matches the names that Kubernetes accepts: printable ASCII without '=' (KEP-4369).
var kubernetesVariableName = regexp.MustCompile(`^[ -<>-~]+$`)

// invalidName returns the reason why a task cannot use the name for an environment variable, or "" if it can.
func (b *builder) invalidName(name string) string {
	if !kubernetesVariableName.MatchString(name) {
		return "the name of a variable must consist of printable ASCII characters other than '='"
	}
	if b.envInFiles() {
		return ""
	}
	if !nomadVariableName.MatchString(name) || runtimespec.Reserved(name) {
		return "driver " + b.runtime.Driver + " supports only names of letters, digits, '_', '.' and '/' " +
			"that start with a letter or '_' and are not Nomad's own"
	}
	return ""
}

// The downward API fields with the addresses of the pod and of its client.
const (
	FieldPodIP  = "status.podIP"
	FieldHostIP = "status.hostIP"
)

// hostAddress returns the address of the pod's client.
func (b *builder) hostAddress() text {
	if b.envInFiles() {
		return text{{item: b.fileItems.add(Item{Field: FieldHostIP})}}
	}
	return text{{attribute: hostIPAttribute}}
}

// podAddress returns a reference to the pod's address, which is known only after Nomad has placed the pod.
func (b *builder) podAddress() (text, error) {
	switch b.runtime.Driver {
	case DriverDocker:
		return literal(runtimespec.PodAddress), nil
	case DriverQemu:
		return text{{item: b.fileItems.add(Item{Field: FieldPodIP})}}, nil
	}
	return nil, fmt.Errorf("the pod's address is not available with driver %s", b.runtime.Driver)
}

// objectKind distinguishes ConfigMaps from Secrets.
type objectKind string

// The kinds, as they are written in messages.
const (
	kindConfigMap objectKind = "configmap"
	kindSecret    objectKind = "secret"
)

func (k objectKind) item(name, key string, optional bool) Item {
	if k == kindSecret {
		return Item{Secret: &KeyRef{name, key}, Optional: optional}
	}
	return Item{ConfigMap: &KeyRef{name, key}, Optional: optional}
}

// objectKeys returns the sorted keys of a ConfigMap or Secret. If the object does not exist and is not optional, it is
// recorded as missing.
func (b *builder) objectKeys(kind objectKind, name string, optional bool) (keys []string, known bool) {
	from := b.in.ConfigMaps
	if kind == kindSecret {
		from = b.in.Secrets
	}
	have, ok := from[name]
	if !ok {
		if !optional && !b.in.Offline {
			b.addMissing("%s %q not found", kind, name)
		}
		return nil, false
	}
	id := objectName{kind, name}
	if _, cached := b.objects[id]; !cached {
		sorted := func(keys []string) []string { return slices.Compact(slices.Sorted(slices.Values(keys))) }
		b.objects[id] = objectKeys{all: sorted(have), binary: sorted(b.in.BinaryKeys[name])}
	}
	return b.objects[id].all, true
}

type objectName struct {
	kind objectKind
	name string
}

type objectKeys struct{ all, binary []string }

// isBinary reports whether a key from [builder.objectKeys] is in the binaryData of a ConfigMap.
func (b *builder) isBinary(kind objectKind, name, key string) bool {
	return kind == kindConfigMap && inSorted(b.objects[objectName{kind, name}].binary, key)
}

func inSorted(keys []string, key string) bool {
	_, found := slices.BinarySearch(keys, key)
	return found
}

// hasKey reports whether a ConfigMap or Secret has a key. If a required key does not exist, hasKey records the key as
// missing.
func (b *builder) hasKey(kind objectKind, name, key string, optional bool) bool {
	keys, known := b.objectKeys(kind, name, optional)
	if !known {
		return b.in.Offline
	}
	if inSorted(keys, key) && !b.isBinary(kind, name, key) {
		return true
	}
	if !optional {
		title := "ConfigMap"
		if kind == kindSecret {
			title = "Secret"
		}
		b.addMissing("couldn't find key %s in %s %s/%s", key, title, b.pod.Namespace, name)
	}
	return false
}

func isTrue(p *bool) bool { return p != nil && *p }
