package bench

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
)

const (
	livePods = 10
	// liveP95 is much shorter than the delay of a kubelet, which checks each volume about once a minute
	// (syncFrequency).
	liveP95     = 10 * time.Second
	liveTimeout = 2 * time.Minute
)

// liveScript reads the volume every liveInterval. It creates a marker file for each new value of the key "value", and
// for each of the keys "new1", "new2" and so on.
const liveScript = `trap 'exit 0' TERM
n=1; seen=0
while :; do
  read -r v < /v/value; [ "$v" = "$seen" ] || { seen=$v; : > "/marks/$0.value$v"; }
  [ ! -e "/v/new$n" ] || { : > "/marks/$0.new$n"; n=$((n+1)); }
  sleep 0.1
done`

const liveInterval = 100 * time.Millisecond

// liveSource is a kind of object that the pods' volumes project.
type liveSource struct {
	name   string
	perPod bool // each pod has its own object; otherwise all share one
	put    func(ctx context.Context, tc *testCluster, ns, name string, data map[string]string, create bool) error
	volume func(name string) corev1.VolumeSource
}

// BenchmarkLiveUpdate measures the time from the API server's response to an update of an object until running
// containers see the new content in their volumes.
func BenchmarkLiveUpdate(b *testing.B) {
	configMap := func(name string) corev1.VolumeSource {
		return corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{
			LocalObjectReference: corev1.LocalObjectReference{Name: name},
		}}
	}
	secret := func(name string) corev1.VolumeSource {
		return corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: name}}
	}
	for _, s := range []liveSource{
		{name: fmt.Sprintf("one ConfigMap in %d pods", livePods), put: putConfigMap, volume: configMap},
		{name: fmt.Sprintf("%d ConfigMaps in one pod each", livePods), perPod: true, put: putConfigMap, volume: configMap},
		{name: fmt.Sprintf("one Secret in %d pods", livePods), put: putSecret, volume: secret},
	} {
		b.Run(s.name, func(b *testing.B) { cluster.liveUpdates(b, s) })
	}
}

func putConfigMap(ctx context.Context, tc *testCluster, ns, name string, data map[string]string,
	create bool) (err error) {
	o := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: data}
	if create {
		_, err = tc.kube.CoreV1().ConfigMaps(ns).Create(ctx, o, metav1.CreateOptions{})
	} else {
		_, err = tc.kube.CoreV1().ConfigMaps(ns).Update(ctx, o, metav1.UpdateOptions{})
	}
	return err
}

func putSecret(ctx context.Context, tc *testCluster, ns, name string, data map[string]string, create bool) (err error) {
	o := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, StringData: data}
	if create {
		_, err = tc.kube.CoreV1().Secrets(ns).Create(ctx, o, metav1.CreateOptions{})
	} else {
		_, err = tc.kube.CoreV1().Secrets(ns).Update(ctx, o, metav1.UpdateOptions{})
	}
	return err
}

func (tc *testCluster) liveUpdates(b *testing.B, s liveSource) {
	ns, m := tc.namespace(b), tc.marks(b)
	ctx, cancel := context.WithTimeout(b.Context(), manyTimeout)
	defer cancel()
	objects := []string{"shared"}
	if s.perPod {
		objects = nil
		for i := range livePods {
			objects = append(objects, podName(i))
		}
	}
	data := map[string]string{"value": "0"}
	for _, name := range objects {
		must(b, s.put(ctx, tc, ns, name, data, true))
	}
	pods, err := tc.create(ctx, ns, livePods, func(name string) *corev1.Pod { return livePod(s, m, name) })
	must(b, err)
	_, err = tc.pods.await(ctx, pods)
	must(b, err)
	var changed, added []time.Duration
	for round := 1; round <= *liveRounds; round++ {
		data["value"] = fmt.Sprint(round)
		changed = append(changed, tc.liveUpdate(b, s, m, ns, objects, data, "value"+data["value"])...)
		data[fmt.Sprintf("new%d", round)] = "x"
		added = append(added, tc.liveUpdate(b, s, m, ns, objects, data, fmt.Sprintf("new%d", round))...)
	}
	must(b, tc.removePods(b.Context(), ns))
	for _, key := range []string{"changed", "new"} {
		took := changed
		if key == "new" {
			took = added
		}
		p95 := figures.Quantile(took, 0.95)
		b.ReportMetric(float64(p95.Milliseconds()), "ms-"+key)
		report.Goal(b, fmt.Sprintf("%s: from the update to the %s key in a container", s.name, key), spread(took),
			fmt.Sprintf("worst %s of %d; checked every %s", ms(figures.Quantile(took, 1)), len(took), ms(liveInterval)),
			"p95 at most "+ms(liveP95), p95 <= liveP95)
		report.Detail(fmt.Sprintf("live, %s, %s key [ms]", s.name, key), msList(took))
	}
}

func livePod(s liveSource, m marks, name string) *corev1.Pod {
	p, object := pod(name), "shared"
	if s.perPod {
		object = name
	}
	m.mount(p)
	p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "v", VolumeSource: s.volume(object)})
	c := &p.Spec.Containers[0]
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "v", MountPath: "/v"})
	c.Command = []string{"sh", "-c", liveScript, name}
	return p
}

// liveUpdate updates the objects, and waits until every pod has seen the change. It returns the time of each pod.
func (tc *testCluster) liveUpdate(b *testing.B, s liveSource, m marks, ns string, objects []string,
	data map[string]string, mark string) []time.Duration {
	b.Helper()
	must(b, tc.waitIdle(b.Context()))
	ctx, cancel := context.WithTimeout(b.Context(), liveTimeout)
	defer cancel()
	answered := make([]time.Time, len(objects))
	must(b, parallel(len(objects), func(i int) error {
		err := s.put(ctx, tc, ns, objects[i], maps.Clone(data), false)
		answered[i] = time.Now()
		return err
	}))
	var wanted []string
	for i := range livePods {
		wanted = append(wanted, podName(i)+"."+mark)
	}
	seen, err := m.await(ctx, liveTimeout, wanted)
	must(b, err)
	took := make([]time.Duration, livePods)
	for i, name := range wanted {
		took[i] = seen[name].Sub(answered[i%len(objects)])
	}
	return took
}
