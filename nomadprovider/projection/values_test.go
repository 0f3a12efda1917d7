package projection

import (
	"bytes"
	"encoding/base64"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	job    = "k8s-c1-u"
	path   = "nomad/jobs/" + job
	hidden = "h1dd3n" // is in every Secret and must not be in errors
)

func itemCM(key, name, k string, optional bool) translate.Item {
	return translate.Item{Key: key, ConfigMap: &translate.KeyRef{Name: name, Key: k}, Optional: optional}
}

func itemSec(key, name, k string, optional bool) translate.Item {
	return translate.Item{Key: key, Secret: &translate.KeyRef{Name: name, Key: k}, Optional: optional}
}

func (r *fixture) sync(pod *corev1.Pod, mode Mode, items ...translate.Item) (time.Duration, error) {
	r.t.Helper()
	next, err := r.Sync(background, r.vars.client, "default", job, pod, items, mode)
	if err != nil && strings.Contains(err.Error(), hidden) {
		r.t.Errorf("the error contains a secret: %v", err)
	}
	return next, err
}

func (r *fixture) mustSync(pod *corev1.Pod, mode Mode, items ...translate.Item) time.Duration {
	r.t.Helper()
	next, err := r.sync(pod, mode, items...)
	if err != nil {
		r.t.Fatal(err)
	}
	return next
}

func (r *fixture) want(key, value string) {
	r.t.Helper()
	if got := r.vars.get(r.t, path, key); got != value {
		r.t.Errorf("%s is %q, want %q", key, got, value)
	}
}

func TestValues(t *testing.T) {
	binary := cm("c", map[string]string{"k": "one"})
	binary.BinaryData = map[string][]byte{"b": {0, 0xff}}
	r := newFixture(t, binary, sec("s", map[string][]byte{"p": []byte(hidden)}))
	pod := user("u", []string{"c", "gone"}, []string{"s"})
	pod.Labels = map[string]string{"app": "web"}
	r.ready(pod)
	items := []translate.Item{
		itemCM("a", "c", "k", false), itemCM("bin", "c", "b", false), itemSec("s", "s", "p", false),
		itemCM("no", "gone", "k", true), itemCM("nokey", "c", "none", true),
		{Key: "f", Field: "metadata.labels['app']"},
	}
	if next := r.mustSync(pod, Fresh, items...); next != 0 {
		t.Errorf("refresh in %s without a token", next)
	}
	for key, want := range map[string]string{"a": "one", "bin": "\x00\xff", "s": hidden, "no": "<none>",
		"nokey": "<none>", "f": "web"} {
		r.want(key, want)
	}
	if reads, writes := r.vars.counts(); reads != 0 || writes != 1 {
		t.Errorf("a new job needs %d reads and %d writes", reads, writes)
	}
	// Without a change there is no write.
	r.mustSync(pod, Complete, items...)
	if reads, writes := r.vars.counts(); reads != 1 || writes != 1 {
		t.Errorf("%d reads and %d writes", reads, writes)
	}
	if r.mustSync(pod, Complete) != 0 {
		t.Error("refresh without items")
	}
	if reads, writes := r.vars.counts(); reads != 1 || writes != 1 {
		t.Errorf("%d reads and %d writes after a sync without items", reads, writes)
	}
}

func TestMissingValues(t *testing.T) {
	r := newFixture(t, cm("c", map[string]string{"k": "1"}), sec("s", map[string][]byte{"p": []byte(hidden)}))
	pod := user("u", []string{"c", "gone"}, []string{"s"})
	r.ready(pod)
	for _, it := range []translate.Item{itemCM("x", "gone", "k", false), itemCM("x", "c", "none", false),
		itemSec("x", "s", "none", false)} {
		_, err := r.sync(pod, Fresh, itemSec("s", "s", "p", false), it)
		var missing *translate.MissingError
		if !errors.As(err, &missing) || !strings.Contains(err.Error(), "couldn't find key") {
			t.Errorf("%+v: %v", it, err)
		}
	}
	if _, err := r.sync(pod, Fresh, translate.Item{Key: "x"}); err == nil {
		t.Error("no error for an item without a source")
	}
	if _, writes := r.vars.counts(); writes != 0 {
		t.Errorf("%d writes although values are missing", writes)
	}
}

// As on the kubelet, a running pod keeps the last value of a required key that is deleted. A deleted optional key is
// removed.
func TestDeletedFromUnderAPod(t *testing.T) {
	r := newFixture(t, cm("must", map[string]string{"k": "1"}), cm("whole", map[string]string{"k": "2"}),
		cm("lives", map[string]string{"k": "3", "l": "4"}))
	pod := user("u", []string{"must", "whole", "lives"}, nil)
	r.ready(pod)
	r.eventually("three watches", func() bool { return r.kube.watches.Load() == 3 })
	items := []translate.Item{
		itemCM("must", "must", "k", false), itemCM("whole", "whole", "k", true),
		itemCM("lives", "lives", "k", false), itemCM("key", "lives", "l", true),
	}
	r.mustSync(pod, Fresh, items...)
	for _, name := range []string{"must", "whole"} {
		if err := r.kube.CoreV1().ConfigMaps("ns").Delete(background, name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		r.eventually(name+" still exists", func() bool { return !r.objects.exists(ref{configMap, "", "ns", name}) })
	}
	if _, err := r.kube.CoreV1().ConfigMaps("ns").Update(background, cm("lives", map[string]string{"k": "33"}),
		metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	r.eventually("the change does not arrive",
		func() bool { v, _ := r.objects.value(ref{configMap, "", "ns", "lives"}, "k"); return string(v) == "33" })
	check := func(want map[string]string) {
		t.Helper()
		for key, value := range want {
			r.want(key, value)
		}
	}
	r.mustSync(pod, Partial, items...)
	check(map[string]string{"must": "1", "whole": "2", "lives": "33", "key": "<none>"})
	// In mode Complete, the ConfigMap "whole" was optional, so its keys are removed.
	r.mustSync(pod, Complete, items...)
	check(map[string]string{"must": "1", "whole": "<none>", "lives": "33"})
}

// An empty value is a value too. An error here would also stop the refresh of the pod's tokens and files.
func TestDeletedEmptyValue(t *testing.T) {
	r := newFixture(t, cm("c", map[string]string{"empty": "", "k": "1"}))
	pod := user("u", []string{"c"}, nil)
	r.ready(pod)
	items := []translate.Item{itemCM("empty", "c", "empty", false), itemCM("k", "c", "k", false)}
	r.mustSync(pod, Fresh, items...)
	if _, err := r.kube.CoreV1().ConfigMaps("ns").Update(background, cm("c", map[string]string{"k": "2"}),
		metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	r.eventually("the change does not arrive",
		func() bool { v, _ := r.objects.value(ref{configMap, "", "ns", "c"}, "k"); return string(v) == "2" })
	r.mustSync(pod, Partial, items...)
	r.want("empty", "")
	r.want("k", "2")
}

func TestTooLarge(t *testing.T) {
	r := newFixture(t, sec("s", map[string][]byte{"p": bytes.Repeat([]byte(hidden), 9000)}))
	pod := user("u", nil, []string{"s"})
	r.ready(pod)
	_, err := r.sync(pod, Fresh, itemSec("s", "s", "p", false))
	var large *TooLargeError
	if !errors.As(err, &large) || large.Bytes != 72001 || !strings.Contains(err.Error(), "72001 bytes") {
		t.Errorf("%v", err)
	}
	if _, writes := r.vars.counts(); writes != 0 {
		t.Error("the Variable was written")
	}
	// The limit is exact: 3 bytes are 4 characters in base64, and the key has 4 characters.
	pod.Annotations = map[string]string{"a": strings.Repeat("x", (maxVariableBytes-4)/4*3)}
	const exact = "metadata.annotations['a']"
	if _, err := r.sync(pod, Fresh, translate.Item{Key: "four", Field: exact}); err != nil {
		t.Error(err)
	}
	if _, err := r.sync(pod, Fresh, translate.Item{Key: "fives", Field: exact}); !errors.As(err, &large) {
		t.Errorf("one byte over the limit: %v", err)
	}
}

func TestNomadsTrouble(t *testing.T) {
	r := newFixture(t, sec("s", map[string][]byte{"p": []byte(hidden)}))
	pod := user("u", nil, []string{"s"})
	r.ready(pod)
	r.vars.fail = http.StatusForbidden
	for _, mode := range []Mode{Fresh, Complete} {
		_, err := r.sync(pod, mode, itemSec("s", "s", "p", false))
		if err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("mode %v: %v", mode, err)
		}
	}
}

func TestTokens(t *testing.T) {
	r := newFixture(t)
	now := r.clock.Now()
	var requests []*authenticationv1.TokenRequest
	r.kube.createToken = func(req *authenticationv1.TokenRequest) (string, error) {
		requests = append(requests, req)
		return jwt(r.clock.Now(), r.clock.Now().Add(time.Hour)), nil
	}
	pod := user("u", nil, nil)
	item := translate.Item{Key: "t", Token: &translate.TokenRef{Audience: "vault", ExpirationSeconds: 3600}}
	if next := r.mustSync(pod, Fresh, item); next != 48*time.Minute {
		t.Errorf("refresh in %s, want 80%% of an hour", next)
	}
	spec := requests[0].Spec
	if spec.Audiences[0] != "vault" || *spec.ExpirationSeconds != 3600 || spec.BoundObjectRef.Kind != "Pod" ||
		spec.BoundObjectRef.UID != "u" {
		t.Errorf("%+v", spec)
	}
	first := jwt(now, now.Add(time.Hour))
	r.want("t", first)
	r.clock.Step(47 * time.Minute)
	if next := r.mustSync(pod, Complete, item); next != time.Minute || len(requests) != 1 {
		t.Errorf("refresh in %s, %d requests", next, len(requests))
	}
	r.clock.Step(time.Minute)
	if next := r.mustSync(pod, Complete, item); next != 48*time.Minute || len(requests) != 2 {
		t.Errorf("refresh in %s, %d requests", next, len(requests))
	}
	r.want("t", jwt(r.clock.Now(), r.clock.Now().Add(time.Hour)))
	// While the API server is unreachable, the old token stays.
	r.clock.Step(50 * time.Minute)
	r.kube.createToken = func(*authenticationv1.TokenRequest) (string, error) { return hidden, errors.New("unreachable") }
	if _, err := r.sync(pod, Complete, item); err == nil || !strings.Contains(err.Error(), "ns/default: unreachable") {
		t.Errorf("%v", err)
	}
	if r.vars.get(t, path, "t") == "<none>" {
		t.Error("the token was removed")
	}
	// A token that cannot be parsed is replaced after the minimum time.
	r.kube.createToken = func(*authenticationv1.TokenRequest) (string, error) { return "opaque", nil }
	if next := r.mustSync(pod, Complete, item); next != minTokenRefresh {
		t.Errorf("refresh in %s", next)
	}
}

func TestRefreshIn(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	for _, r := range []struct {
		name, token string
		want        time.Duration
	}{
		{"new", jwt(now, now.Add(10*time.Minute)), 8 * time.Minute},
		{"a year: after a day", jwt(now, now.Add(365*24*time.Hour)), 24 * time.Hour},
		{"extended by the API server", "a." + base64.RawURLEncoding.EncodeToString([]byte(
			`{"iat": 1800000000, "exp": 1831536000, "kubernetes.io": {"warnafter": 1800003600}}`)) + ".c", 48 * time.Minute},
		{"overdue", jwt(now.Add(-9*time.Minute), now.Add(time.Minute)), -time.Minute},
		{"no token", "", 0},
		{"two parts", "a.b", 0},
		{"no base64", "a.!.c", 0},
		{"no JSON", "a.YQ.c", 0},
		{"expires before it is issued", jwt(now, now.Add(-time.Hour)), 0},
	} {
		if got := refreshIn(r.token, now); got != r.want {
			t.Errorf("%s: %s, want %s", r.name, got, r.want)
		}
	}
}
