package dryrun

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// customObject is an object whose schema is unknown. Its templates of pods and claims are found by their shape.
type customObject struct {
	set             *manifests
	kind            metav1.TypeMeta
	namespace, name string
	templates       int
	// own has the labels and annotations of the object itself.
	own metav1.ObjectMeta
	// encoded is the size of the templates, which can contain each other.
	encoded int
}

// mayHaveTemplates reports whether a kind is a custom resource or a PodTemplate.
func mayHaveTemplates(kind metav1.TypeMeta) bool {
	group := kind.GroupVersionKind().Group
	return kind.Kind == "PodTemplate" || strings.Contains(group, ".") && !strings.HasSuffix(group, ".k8s.io")
}

func (m *manifests) addCustom(kind metav1.TypeMeta, doc []byte) error {
	var root map[string]any
	d := json.NewDecoder(bytes.NewReader(doc))
	d.UseNumber()
	if err := d.Decode(&root); err != nil {
		return err
	}
	meta, _ := root["metadata"].(map[string]any)
	o := customObject{set: m, kind: kind, own: metadataIn(doc)}
	o.name, _ = meta["name"].(string)
	o.namespace, _ = meta["namespace"].(string)
	o.namespace = cmp.Or(o.namespace, m.namespace)
	if err := nameBytes.check(max(len(o.name), len(o.namespace))); err != nil {
		return err
	}
	delete(root, "metadata")
	delete(root, "status")
	err := o.walk("", root, nil)
	if o.templates == 0 {
		m.unchecked++
		m.noteSkipped(fmt.Sprintf("%s %s has no pod template, so any pods of its operator are not checked",
			kind.APIVersion, kind.Kind))
	}
	return err
}

// walk adds the templates at and below a path. metadata is the field of that name next to the value.
func (o *customObject) walk(path string, value, metadata any) (err error) {
	switch value := value.(type) {
	case []any:
		for i := 0; i < len(value) && err == nil; i++ {
			err = o.walk(fmt.Sprintf("%.200s[%d]", path, i), value[i], nil)
		}
	case map[string]any:
		if isPodSpec(path, value) {
			err = o.addPod(path, value, metadata)
			delete(value, "volumes") // their claims are judged with the pod
		} else if value["spec"] != nil && strings.HasPrefix(path[strings.LastIndex(path, ".")+1:], "volumeClaimTemplate") {
			return o.addClaim(path, value)
		}
		for _, key := range slices.Sorted(maps.Keys(value)) {
			if err == nil {
				err = o.walk(fmt.Sprintf("%.200s.%.100s", path, key), value[key], value["metadata"])
			}
		}
	}
	return err
}

// isPodSpec reports whether a value has a list of containers. The patterns of policies have one, too, but they are not
// in a field for a pod, and their containers lack a plain name or image.
func isPodSpec(path string, value map[string]any) bool {
	containers, _ := value["containers"].([]any)
	path = strings.ToLower(path)
	forPod := path == ".spec" || strings.Contains(path, "template") || strings.Contains(path, "pod")
	return slices.ContainsFunc(containers, func(item any) bool {
		c, _ := item.(map[string]any)
		plain := func(key string) bool {
			s, _ := c[key].(string)
			return s != "" && !strings.ContainsAny(s, "*?!")
		}
		return plain("name") && plain("image") || forPod && (plain("name") || plain("image"))
	})
}

func (o *customObject) source(path string) string {
	return fmt.Sprintf("%s %s/%s (%s)", o.kind.Kind, o.namespace, o.name, strings.TrimPrefix(path, "."))
}

// decode ignores unknown fields, because operators add their own. ok is false if the value is no template after all.
func (o *customObject) decode(path string, value, into any) (ok bool, err error) {
	doc, _ := json.Marshal(value) // it has come from JSON
	o.encoded += len(doc)
	if err = cmp.Or(documentBytes.check(o.encoded), o.set.count(doc, into)); err == nil {
		err = json.Unmarshal(doc, into)
	}
	if _, tooLarge := errors.AsType[inputLimit](err); err == nil || tooLarge {
		return err == nil, err
	}
	o.set.unchecked++
	o.set.noteSkipped(fmt.Sprintf("%s looks like a template, but is not checked: %.300v", o.source(path), err))
	return false, nil
}

func (o *customObject) addClaim(path string, value any) error {
	claim := &corev1.PersistentVolumeClaim{}
	ok, err := o.decode(path, value, claim)
	if ok {
		claim.Namespace = o.namespace
		o.set.warnOfSlips(o.source(path), "PersistentVolumeClaim", claim)
		o.set.storage.separate = append(o.set.storage.separate, dryRunClaim{o.source(path), claim})
	}
	return err
}

func (o *customObject) addPod(path string, spec, metadata any) error {
	o.templates++
	pod := &corev1.Pod{}
	if ok, err := o.decode(path, map[string]any{"metadata": metadata, "spec": spec}, pod); !ok {
		return err
	}
	pod.Namespace, pod.Name = o.namespace, fmt.Sprintf("%s-%d", o.name, o.templates)
	completeTemplate(&pod.Spec)
	o.set.addPod(o.kind.Kind, pod)
	added := &o.set.pods[len(o.set.pods)-1]
	added.source, added.several = o.source(path), true
	o.checkNames(path, pod)
	return nil
}

// completeTemplate stands in for an operator, which adds the names, images and volumes that a template leaves out.
func completeTemplate(spec *corev1.PodSpec) {
	has := map[string]bool{}
	for _, v := range spec.Volumes {
		has[v.Name] = true
	}
	for kind, list := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range list {
			c := &list[i]
			c.Name, c.Image = cmp.Or(c.Name, fmt.Sprintf("unnamed-%d-%d", kind, i)), cmp.Or(c.Image, "unknown")
			for _, m := range c.VolumeMounts {
				if !has[m.Name] {
					has[m.Name], spec.Volumes = true, append(spec.Volumes, corev1.Volume{Name: m.Name})
				}
			}
		}
	}
}
