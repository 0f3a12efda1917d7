package projection

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/retry"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

type kind string

const (
	configMap kind = "configmap"
	secret    kind = "secret"
	claim     kind = "persistentvolumeclaim"
	volume    kind = "persistentvolume"
	csiDriver kind = "csidriver"
	// trustBundles represents all ClusterTrustBundles. Its name is [allBundles].
	trustBundles kind = "clustertrustbundles"
)

// ref identifies a watched object. The namespace of a PersistentVolume is empty. ref includes the virtual node,
// because each node has its own permissions and therefore its own watches.
type ref struct {
	kind                  kind
	node, namespace, name string
}

// refOf returns the key in Objects.watched for an object that the pod uses, such as a Secret.
func refOf(pod *corev1.Pod, k kind, name string) ref {
	if k == volume || k == trustBundles {
		return ref{k, pod.Spec.NodeName, "", name}
	}
	return ref{k, pod.Spec.NodeName, pod.Namespace, name}
}

// Objects watches the ConfigMaps, Secrets and PersistentVolumeClaims of pods, and the PersistentVolumes of the claims.
type Objects struct {
	kube   kubernetes.Interface
	asNode connect.NodeClients
	notify func(types.UID)
	reads  *share.Semaphore

	mu      sync.Mutex
	watched map[ref]*object
	pods    map[types.UID][]ref
	// mountSecrets has the Secrets of each pod's PersistentVolumes. The pod itself must not get them.
	mountSecrets map[types.UID][]ref
}

type object struct {
	stop   context.CancelFunc
	users  map[types.UID]struct{}
	synced bool
	// data is the content of a ConfigMap or Secret. It is nil while the object does not exist.
	data map[string][]byte
	// binary lists the keys of a ConfigMap's binaryData.
	binary []string
	// claim is nil unless the object is an existing PersistentVolumeClaim.
	claim *corev1.PersistentVolumeClaim
	// volume is nil unless the object is an existing PersistentVolume.
	volume *corev1.PersistentVolume
	// driver is nil unless the object is an existing CSIDriver.
	driver *storagev1.CSIDriver
	// store has what the watch has read.
	store cache.Store
}

// NewObjects returns an Objects. When an object changes, Objects calls notify for each pod that uses the object. It
// holds no lock during that call.
func NewObjects(kube kubernetes.Interface, asNode connect.NodeClients, notify func(types.UID)) *Objects {
	return &Objects{
		kube: kube, asNode: asNode, notify: notify, watched: map[ref]*object{}, pods: map[types.UID][]ref{},
		mountSecrets: map[types.UID][]ref{}, reads: share.NewSemaphore(maxReads, maxReadsEach),
	}
}

// Watch starts to watch all objects that a pod refers to. It reports whether each object has been read at least once.
// The first read of each object triggers the notify callback for the pod. The watches run until ctx ends or
// [Objects.Release] is called.
func (o *Objects) Watch(ctx context.Context, pod *corev1.Pod) (ready bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.watchLocked(ctx, pod)
}

func (o *Objects) watchLocked(ctx context.Context, pod *corev1.Pod) (ready bool) {
	// Read the pod spec on each call, because a new ephemeral container can refer to more objects.
	refs := references(pod)
	// Keep the PersistentVolumes that earlier calls found through the pod's claims. The pod spec does not name them.
	for _, r := range o.pods[pod.UID] {
		if r.kind == volume || r.kind == csiDriver {
			refs = append(refs, r)
		}
	}
	ready = true
	for i := 0; i < len(refs); i++ {
		r := refs[i]
		obj := o.watched[r]
		if obj == nil {
			obj = o.start(ctx, r)
		}
		obj.users[pod.UID] = struct{}{}
		ready = ready && obj.synced
		if d, ok := driverOf(pod, obj.volume); ok && !slices.Contains(refs, d) {
			refs = append(refs, d)
		}
		if c := obj.claim; c != nil && c.Spec.VolumeName != "" {
			if v := refOf(pod, volume, c.Spec.VolumeName); !slices.Contains(refs, v) {
				refs = append(refs, v)
			}
		}
	}
	o.pods[pod.UID] = refs
	return ready
}

// Release stops watching a pod's ConfigMaps, Secrets and claims, unless other pods use them.
func (o *Objects) Release(uid types.UID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, r := range slices.Concat(o.pods[uid], o.mountSecrets[uid]) {
		obj := o.watched[r]
		if obj == nil {
			continue
		}
		// There are few drivers, and the next pod starts sooner if their watches stay.
		if delete(obj.users, uid); len(obj.users) == 0 && obj.driver == nil {
			obj.stop()
			delete(o.watched, r)
		}
	}
	delete(o.pods, uid)
	delete(o.mountSecrets, uid)
}

// Keys returns the keys of the ConfigMaps and Secrets of a pod, by object name. Objects that do not exist have no
// entry. `binary` is the subset of the ConfigMap keys that are in binaryData.
func (o *Objects) Keys(uid types.UID) (configMaps, binary, secrets translate.Keys) {
	configMaps, binary, secrets = translate.Keys{}, translate.Keys{}, translate.Keys{}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, r := range o.pods[uid] {
		obj := o.watched[r]
		if obj == nil || obj.data == nil {
			continue
		}
		keys := slices.Sorted(maps.Keys(obj.data))
		if r.kind == configMap {
			configMaps[r.name], binary[r.name] = keys, obj.binary
		} else {
			secrets[r.name] = keys
		}
	}
	return configMaps, binary, secrets
}

// value returns the value of a key, and whether it exists.
func (o *Objects) value(r ref, key string) ([]byte, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if obj := o.watched[r]; obj != nil {
		v, ok := obj.data[key]
		return v, ok
	}
	return nil, false
}

// exists reports whether a ConfigMap or Secret exists.
func (o *Objects) exists(r ref) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	obj := o.watched[r]
	return obj != nil && obj.data != nil
}

// start watches one object. The caller holds the lock.
func (o *Objects) start(ctx context.Context, r ref) *object {
	ctx, stop := context.WithCancel(ctx)
	obj := &object{stop: stop, users: map[types.UID]struct{}{}}
	o.watched[r] = obj
	lw, example := o.listWatch(r)
	informer := cache.NewSharedInformer(lw, example, 0)
	obj.store = informer.GetStore()
	set := o.set
	if r.kind == trustBundles {
		set = func(obj *object, _ any) { o.update(obj, func() bool { return obj.synced }) }
	}
	handler, _ := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{ // fails only on a stopped informer
		AddFunc:    func(x any) { set(obj, x) },
		UpdateFunc: func(_, x any) { set(obj, x) },
		DeleteFunc: func(any) { set(obj, nil) },
	})
	go informer.RunWithContext(ctx)
	go func() {
		// Wait until the handler has processed the initial list. informer.HasSynced is not enough: it can be true
		// before the handler has called o.set.
		if cache.WaitForCacheSync(ctx.Done(), handler.HasSynced) {
			o.update(obj, func() (changed bool) { changed, obj.synced = !obj.synced, true; return changed })
		}
	}()
	return obj
}

// set stores the new version of an object. x is nil if the object does not exist.
func (o *Objects) set(obj *object, x any) {
	data, binary := content(x)
	o.update(obj, func() bool {
		// The informer watches only this object, so it is synced after its first event. Set the flag here, because
		// WaitForCacheSync notices the sync up to 100 ms later.
		obj.synced = true
		if obj.setStorage(x) {
			return true
		}
		changed := !maps.EqualFunc(obj.data, data, slices.Equal[[]byte]) || (obj.data == nil) != (data == nil)
		obj.data, obj.binary = data, binary
		return changed
	})
}

// update calls the given function with o.mu locked. If the function returns true, update notifies the pods that use the
// object.
func (o *Objects) update(obj *object, change func() bool) {
	o.mu.Lock()
	var users []types.UID
	if change() {
		users = slices.Collect(maps.Keys(obj.users))
	}
	o.mu.Unlock()
	for _, uid := range users {
		o.notify(uid)
	}
}

func (o *Objects) listWatch(r ref) (cache.ListerWatcher, runtime.Object) {
	// Most watches use the virtual node's identity. Only claims and volumes need nomad-kubelet's service account.
	core, asNode := o.kube.CoreV1(), o.asNode[r.node].CoreV1()
	switch r.kind {
	case configMap:
		return listWatch(o, asNode.ConfigMaps(r.namespace), r), &corev1.ConfigMap{}
	case claim:
		return listWatch(o, core.PersistentVolumeClaims(r.namespace), r), &corev1.PersistentVolumeClaim{}
	case volume:
		return listWatch(o, core.PersistentVolumes(), r), &corev1.PersistentVolume{}
	case trustBundles:
		return watchBundles(o.asNode[r.node]), nil
	case csiDriver:
		return listWatch(o, o.asNode[r.node].StorageV1().CSIDrivers(), r), &storagev1.CSIDriver{}
	}
	return listWatch(o, asNode.Secrets(r.namespace), r), &corev1.Secret{}
}

// resource has the List and Watch methods of a typed client-go client, such as the client for Secrets.
type resource[L runtime.Object] interface {
	List(ctx context.Context, opts metav1.ListOptions) (L, error)
	Watch(ctx context.Context, opts metav1.ListOptions) (watch.Interface, error)
}

// listWatch returns a ListerWatcher for a single object.
func listWatch[L runtime.Object](o *Objects, c resource[L], r ref) cache.ListerWatcher {
	only := fields.OneTermEqualSelector("metadata.name", r.name).String()
	return cache.ToListWatcherWithWatchListSemantics(&cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, opts metav1.ListOptions) (runtime.Object, error) {
			opts.FieldSelector = only
			return retryForbidden(inTurn(ctx, o.reads, r, opts, c.List))
		},
		WatchFuncWithContext: func(ctx context.Context, opts metav1.ListOptions) (watch.Interface, error) {
			opts.FieldSelector = only
			return retryForbidden(inTurn(ctx, o.reads, r, opts, c.Watch))
		},
	}, o.kube)
}

// retryForbidden retries a request for about 300 ms while it fails with Forbidden or NotFound. This is needed for a
// new pod: the API server's Node authorizer denies access to the pod's objects until the authorizer has seen the pod.
// An informer would retry, too, but only after a second.
func retryForbidden[T any](request func() (T, error)) (result T, err error) {
	backoff := wait.Backoff{Duration: 5 * time.Millisecond, Factor: 2, Steps: 7}
	unknownPod := func(err error) bool { return apierrors.IsForbidden(err) || apierrors.IsNotFound(err) }
	_ = retry.OnError(backoff, unknownPod, func() error { // OnError's result can hide a canceled context
		result, err = request()
		return err
	})
	return result, err
}

// content returns the data of a ConfigMap or Secret, and the keys of binaryData. It returns nil for other objects.
func content(x any) (data map[string][]byte, binary []string) {
	switch obj := x.(type) {
	case *corev1.ConfigMap:
		data = make(map[string][]byte, len(obj.Data)+len(obj.BinaryData))
		for k, v := range obj.Data {
			data[k] = []byte(v)
		}
		maps.Copy(data, obj.BinaryData)
		binary = slices.Sorted(maps.Keys(obj.BinaryData))
	case *corev1.Secret:
		data = make(map[string][]byte, len(obj.Data))
		maps.Copy(data, obj.Data)
	}
	return data, binary
}

// references returns the objects that a pod refers to, without duplicates.
func references(pod *corev1.Pod) []ref {
	seen := map[ref]struct{}{}
	add := func(k kind, name string) {
		if name != "" {
			seen[refOf(pod, k, name)] = struct{}{}
		}
	}
	for _, s := range pod.Spec.ImagePullSecrets {
		add(secret, s.Name)
	}
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			containerReferences(&list[i], add)
		}
	}
	for i := range pod.Spec.EphemeralContainers {
		containerReferences((*corev1.Container)(&pod.Spec.EphemeralContainers[i].EphemeralContainerCommon), add)
	}
	for i := range pod.Spec.Volumes {
		volumeReferences(&pod.Spec.Volumes[i].VolumeSource, add)
		add(claim, translate.ClaimName(pod, &pod.Spec.Volumes[i]))
	}
	return slices.SortedFunc(maps.Keys(seen), func(a, b ref) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
	})
}

func containerReferences(c *corev1.Container, add func(kind, string)) {
	for _, e := range c.EnvFrom {
		if e.ConfigMapRef != nil {
			add(configMap, e.ConfigMapRef.Name)
		}
		if e.SecretRef != nil {
			add(secret, e.SecretRef.Name)
		}
	}
	for _, e := range c.Env {
		if e.ValueFrom == nil {
			continue
		}
		if r := e.ValueFrom.ConfigMapKeyRef; r != nil {
			add(configMap, r.Name)
		}
		if r := e.ValueFrom.SecretKeyRef; r != nil {
			add(secret, r.Name)
		}
	}
}

func volumeReferences(v *corev1.VolumeSource, add func(kind, string)) {
	if v.ConfigMap != nil {
		add(configMap, v.ConfigMap.Name)
	}
	if v.Secret != nil {
		add(secret, v.Secret.SecretName)
	}
	if v.Projected == nil {
		return
	}
	for _, s := range v.Projected.Sources {
		if s.ConfigMap != nil {
			add(configMap, s.ConfigMap.Name)
		}
		if s.Secret != nil {
			add(secret, s.Secret.Name)
		}
		if s.ClusterTrustBundle != nil {
			add(trustBundles, allBundles)
		}
	}
}
