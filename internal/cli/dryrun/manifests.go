package dryrun

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	kubejson "sigs.k8s.io/json"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/wrongtype"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// manifests has the Kubernetes objects that the translate command read from its input.
type manifests struct {
	// namespace is that of the objects that name none.
	namespace string
	pods      []dryRunPod
	storage   *dryRunStorage
	// policies and ignoresPolicies are by namespace.
	policies        map[string][]dryRunPolicy
	ignoresPolicies map[string]bool
	// These maps list the keys of each ConfigMap and Secret, by namespace. `binary` has only the keys of binaryData.
	configMaps, binary, secrets map[string]translate.Keys
	// services has the Services with a cluster IP, by namespace. apiService is the one of the API server, or nil.
	services   map[string][]corev1.Service
	apiService *corev1.Service
	// selecting has all Services, by namespace. callers has an object for each one that the API server calls.
	selecting map[string][]*corev1.Service
	callers   map[types.NamespacedName]string
	// skipped describes objects that the command does not use. withoutPods has those notes that need no attention.
	skipped     []string
	withoutPods map[string]bool
	// unchecked counts those of them that may have pods.
	unchecked int
	// slips has a warning for each of our names that has no effect. vms are the RuntimeClasses that select a VM.
	slips, vms []string
	// refusedSlips counts those for which a cluster refuses the object. nodeKeys are configured, and so no reason for that.
	refusedSlips int
	nodeKeys     []string
	// These are the sums for the limits of the whole input. jsonBytes includes what aliases repeat.
	textBytes, jsonBytes, objects, values int
}

// maxSkipped is the most notes about skipped kinds.
const maxSkipped = 200

// dryRunPod is a pod to translate: a Pod from the input, or the first pod that a workload would create.
type dryRunPod struct {
	// source is the kind, namespace and name of the input object, for messages.
	source string
	pod    *corev1.Pod
	// several is true if the workload needs, or may need, a Node for two of its pods at the same time.
	several bool
}

func newManifests(namespace string, own site.Name) *manifests {
	return &manifests{
		configMaps: map[string]translate.Keys{}, binary: map[string]translate.Keys{}, secrets: map[string]translate.Keys{},
		services: map[string][]corev1.Service{}, namespace: namespace, storage: newDryRunStorage(own),
		policies: map[string][]dryRunPolicy{}, ignoresPolicies: map[string]bool{}, withoutPods: map[string]bool{},
		selecting: map[string][]*corev1.Service{}, callers: map[types.NamespacedName]string{},
	}
}

// parse reads YAML or JSON documents as kubectl does (k8s.io/cli-runtime/pkg/resource/visitor.go). An unknown
// field is an error. name is used in errors.
func (m *manifests) parse(name string, r io.Reader) error {
	text, err := textfile.ReadFrom(r, inputBytes.most-m.textBytes)
	if errors.Is(err, textfile.ErrTooLarge) {
		err = inputBytes
	}
	if err != nil {
		return fmt.Errorf("translate %s: %w", name, err)
	}
	m.textBytes += len(text)
	if !utf8.Valid(text) {
		text = bytes.ToValidUTF8(text, []byte("\uFFFD")) // as kubectl does
	}
	docs := newDocuments(text)
	for n := 1; ; n++ {
		doc, err := docs.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		m.jsonBytes += len(doc)
		if err = cmp.Or(err, inputBytes.check(m.jsonBytes)); err == nil {
			err = m.add(doc, metav1.TypeMeta{}, 0)
		}
		if err != nil {
			return fmt.Errorf("translate %s: document %d: %w", name, n, err)
		}
	}
}

// decodeStrict decodes a JSON document as the API server does.
func decodeStrict(doc []byte, into any) error {
	unknown, err := kubejson.UnmarshalStrict(doc, into, kubejson.DisallowUnknownFields)
	if err != nil {
		return cmp.Or(wrongtype.Explain(doc, into, true), err)
	}
	return errors.Join(unknown[:min(len(unknown), maxRefusals)]...)
}

// nameIn returns the kind and the name of a document, for an error.
func nameIn(doc []byte, kind string) string {
	var o struct{ Metadata struct{ Name string } }
	_ = json.Unmarshal(doc, &o) // the name can be the mistake
	return strings.TrimSpace(fmt.Sprintf("%s %.253s", kind, o.Metadata.Name))
}

// add adds a JSON document. inList is the kind of its list's items, if the list has only one kind. depth is the
// number of lists around it.
func (m *manifests) add(doc []byte, inList metav1.TypeMeta, depth int) error {
	if len(doc) == 0 {
		return nil
	}
	var head struct {
		metav1.TypeMeta
		Items json.RawMessage `json:"items"`
	}
	if err := json.Unmarshal(doc, &head); err != nil {
		return errors.New("it is not a Kubernetes object with the strings apiVersion and kind")
	}
	kind := cmp.Or(head.TypeMeta, inList)
	if err := nameBytes.check(max(len(kind.APIVersion), len(kind.Kind))); err != nil {
		return err
	}
	if item, ok := strings.CutSuffix(kind.Kind, "List"); ok && head.Items != nil {
		return m.addList(head.Items, metav1.TypeMeta{APIVersion: kind.APIVersion, Kind: item}, depth+1)
	}
	decode := func(into any) error {
		o, err := into.(metav1.Object), m.count(doc, into)
		if err == nil {
			err = decodeStrict(doc, into)
		}
		if err == nil {
			err = checkMetadata(kind.Kind, o)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", nameIn(doc, kind.Kind), err)
		}
		o.SetNamespace(cmp.Or(o.GetNamespace(), m.namespace))
		m.checkNames(kind.Kind, o)
		return nil
	}
	switch kind.APIVersion + "/" + kind.Kind {
	case "v1/Pod":
		pod := &corev1.Pod{}
		if err := decode(pod); err != nil {
			return err
		}
		if err := checkPod(pod); err != nil {
			return fmt.Errorf("%s: %w", nameIn(doc, kind.Kind), err)
		}
		m.addPod("Pod", pod)
	case "v1/ConfigMap":
		o := &corev1.ConfigMap{}
		if err := decode(o); err != nil {
			return err
		}
		keys := slices.Concat(slices.Collect(maps.Keys(o.Data)), slices.Collect(maps.Keys(o.BinaryData)))
		addKeys(m.configMaps, o.ObjectMeta, keys)
		addKeys(m.binary, o.ObjectMeta, slices.Collect(maps.Keys(o.BinaryData)))
	case "v1/Secret":
		o := &corev1.Secret{}
		if err := decode(o); err != nil {
			return err
		}
		keys := slices.Concat(slices.Collect(maps.Keys(o.Data)), slices.Collect(maps.Keys(o.StringData)))
		addKeys(m.secrets, o.ObjectMeta, keys)
	case "v1/Service":
		o := corev1.Service{}
		if err := decode(&o); err != nil {
			return err
		}
		m.selecting[o.Namespace] = append(m.selecting[o.Namespace], &o)
		if o.Spec.ClusterIP != "" {
			m.services[o.Namespace] = append(m.services[o.Namespace], o)
		}
		if o.Namespace == corev1.NamespaceDefault && o.Name == "kubernetes" {
			m.apiService = &o
		}
	default:
		if known, err := m.addContext(kind, decode); known {
			return err
		}
		if mayHaveTemplates(kind) {
			return m.addCustom(kind, doc)
		}
		if workloadVersions[kind.Kind] == "" {
			m.checkOtherNames(kind.Kind, doc)
		}
		if slices.Contains(callerKinds, kind.Kind) {
			return m.addCaller(kind, doc)
		}
		return m.addWorkload(kind, decode)
	}
	return nil
}

// count checks the limits before a document is decoded into an object.
func (m *manifests) count(doc []byte, into any) error {
	values := measureJSON(doc).values
	m.objects, m.values = m.objects+1, m.values+values
	if err := cmp.Or(objectValues.check(values), inputObjects.check(m.objects), inputValues.check(m.values)); err != nil {
		return err
	}
	return checkQuantities(doc, into)
}

func (m *manifests) addList(list []byte, kind metav1.TypeMeta, depth int) error {
	if err := listDepth.check(depth); err != nil {
		return err
	}
	var items []runtime.RawExtension
	if err := json.Unmarshal(list, &items); err != nil {
		return errors.New("items must be a list")
	}
	for _, item := range items {
		if err := m.add(item.Raw, kind, depth); err != nil {
			return err
		}
	}
	return nil
}

// workloadVersions has the apiVersion of each kind that has pods.
var workloadVersions = map[string]string{
	"Pod": "v1", "ReplicationController": "v1", "Job": "batch/v1", "CronJob": "batch/v1",
	"Deployment": "apps/v1", "ReplicaSet": "apps/v1", "DaemonSet": "apps/v1", "StatefulSet": "apps/v1",
}

// skip notes an object that the command does not use. If the object looks like a workload, the note has the fix.
func (m *manifests) skip(kind metav1.TypeMeta) {
	note := fmt.Sprintf("%s %s has no pods", kind.APIVersion, kind.Kind)
	if kind.Kind == "" {
		note = "a document has no kind"
	}
	mayHavePods := kind.APIVersion == "apps/v1" || kind.APIVersion == "batch/v1"
	for name, version := range workloadVersions {
		if strings.EqualFold(name, kind.Kind) {
			mayHavePods = true
			note = fmt.Sprintf("kind: %s with apiVersion: %s is unknown, write kind: %s and apiVersion: %s",
				kind.Kind, cmp.Or(kind.APIVersion, `""`), name, version)
		}
	}
	if mayHavePods {
		m.unchecked++
	} else if kind.Kind != "" && kind.APIVersion != "" && len(m.skipped) < maxSkipped {
		m.withoutPods[note] = true
	}
	m.noteSkipped(note)
}

func (m *manifests) noteSkipped(note string) {
	if len(m.skipped) < maxSkipped && !slices.Contains(m.skipped, note) {
		m.skipped = append(m.skipped, note)
	}
}

// addWorkload adds the pod that a workload's controller would create.
func (m *manifests) addWorkload(kind metav1.TypeMeta, decode func(any) error) error {
	var meta *metav1.ObjectMeta
	var template *corev1.PodTemplateSpec
	var object any
	suffix, prepare := "-x", func() {}
	switch kind.APIVersion + "/" + kind.Kind {
	case "apps/v1/Deployment":
		o := &appsv1.Deployment{}
		object, meta, template = o, &o.ObjectMeta, &o.Spec.Template
	case "v1/ReplicationController":
		o := &corev1.ReplicationController{Spec: corev1.ReplicationControllerSpec{Template: &corev1.PodTemplateSpec{}}}
		object, meta, template = o, &o.ObjectMeta, o.Spec.Template
	case "apps/v1/ReplicaSet":
		o := &appsv1.ReplicaSet{}
		object, meta, template = o, &o.ObjectMeta, &o.Spec.Template
	case "apps/v1/DaemonSet":
		o := &appsv1.DaemonSet{}
		object, meta, template = o, &o.ObjectMeta, &o.Spec.Template
	case "apps/v1/StatefulSet":
		o := &appsv1.StatefulSet{}
		object, meta, template, suffix = o, &o.ObjectMeta, &o.Spec.Template, "-0"
		prepare = func() { m.statefulPod(o) }
	case "batch/v1/Job":
		o := &batchv1.Job{}
		object, meta, template = o, &o.ObjectMeta, &o.Spec.Template
	case "batch/v1/CronJob":
		o := &batchv1.CronJob{}
		object, meta, template = o, &o.ObjectMeta, &o.Spec.JobTemplate.Spec.Template
	default:
		m.skip(kind)
		return nil
	}
	if err := decode(object); err != nil {
		return err
	}
	if err := checkPod(&corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}); err != nil {
		return fmt.Errorf("%s %s: pod template: %w", kind.Kind, meta.Name, err)
	}
	prepare()
	pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	pod.Name, pod.Namespace = meta.Name+suffix, meta.Namespace
	pod.OwnerReferences = []metav1.OwnerReference{{
		APIVersion: kind.APIVersion, Kind: kind.Kind, Name: meta.Name, Controller: new(true),
	}}
	m.addPod(kind.Kind, pod)
	added := &m.pods[len(m.pods)-1]
	added.source, added.several = kind.Kind+" "+pod.Namespace+"/"+meta.Name, hasSeveralPods(object)
	return nil
}

// statefulPod sets the hostname, subdomain and claim volumes in the pod template, as the StatefulSet controller
// does for its first pod. It adds the claims of that pod.
func (m *manifests) statefulPod(o *appsv1.StatefulSet) {
	spec := &o.Spec.Template.Spec
	spec.Hostname, spec.Subdomain = o.Name+"-0", o.Spec.ServiceName
	last := map[string]int{} // the position of each name, from 1
	for i, claim := range o.Spec.VolumeClaimTemplates {
		last[claim.Name] = i + 1
	}
	spec.Volumes = slices.DeleteFunc(spec.Volumes, func(v corev1.Volume) bool { return last[v.Name] > 0 })
	for i, claim := range o.Spec.VolumeClaimTemplates {
		if last[claim.Name] != i+1 {
			continue
		}
		source := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name + "-" + o.Name + "-0"}
		spec.Volumes = append(spec.Volumes, corev1.Volume{
			Name: claim.Name, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: source},
		})
		claim.Namespace, claim.Name = o.Namespace, source.ClaimName
		m.storage.claims[claimKey(&claim)] = &claim
	}
}

// addPod adds the pod, with the fields that the API server would set.
func (m *manifests) addPod(kind string, pod *corev1.Pod) {
	if pod.Name == "" {
		pod.Name = pod.GenerateName + "x"
	}
	if pod.UID == "" {
		// Derive the UID from the name, so that the same input always has the same job ID.
		h := fmt.Sprintf("%x", sha256.Sum256([]byte(kind+pod.Namespace+"/"+pod.Name)))
		pod.UID = types.UID(h[:8] + "-" + h[8:12] + "-4" + h[13:16] + "-8" + h[17:20] + "-" + h[20:32])
	}
	setPodDefaults(&pod.Spec)
	m.pods = append(m.pods, dryRunPod{source: kind + " " + pod.Namespace + "/" + pod.Name, pod: pod})
}

func addKeys(to map[string]translate.Keys, meta metav1.ObjectMeta, keys []string) {
	ns := meta.Namespace
	if to[ns] == nil {
		to[ns] = translate.Keys{}
	}
	slices.Sort(keys)
	to[ns][meta.Name] = slices.Compact(keys)
}

// inputs returns a copy of `in` with the ConfigMaps, Secrets and Services that the pods of a namespace can use.
func (m *manifests) inputs(in translate.Inputs, namespace string) translate.Inputs {
	in.ConfigMaps, in.BinaryKeys, in.Secrets = m.configMaps[namespace], m.binary[namespace], m.secrets[namespace]
	in.Services = m.services[namespace]
	if m.apiService != nil && namespace != corev1.NamespaceDefault {
		in.Services = append(in.Services, *m.apiService)
	}
	return in
}
