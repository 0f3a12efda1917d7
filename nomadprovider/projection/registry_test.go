package projection

import (
	"encoding/base64"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestRegistryItems(t *testing.T) {
	current := `{"auths":{"a.example.com":{"username":"u\"1","password":"<p>` + hidden + `"}}}`
	r := newFixture(t,
		sec("new", map[string][]byte{corev1.DockerConfigJsonKey: []byte(current)}),
		sec("old", map[string][]byte{corev1.DockerConfigKey: []byte(`{"b.example.com":{"auth":"dTI6cDI6eA=="}}`)}), // u2:p2:x
		sec("bad", map[string][]byte{corev1.DockerConfigJsonKey: []byte(`{"auths": "` + hidden + `"}`)}),
		sec("none", nil),
	)
	pod := user("u", nil, []string{"new", "old", "bad", "none"})
	r.ready(pod)
	item := func(key, image, part string, secrets ...string) translate.Item {
		return translate.Item{Key: key, Registry: &translate.RegistryRef{Secrets: secrets, Image: image, Part: part},
			Optional: true}
	}
	all := []string{"none", "missing", "new", "old"}
	r.mustSync(pod, Fresh,
		item("u1", "a.example.com/x", "username", all...), item("p1", "a.example.com/x", "password", all...),
		item("u2", "b.example.com/x", "username", all...), item("p2", "b.example.com/x", "password", all...),
		item("public", "c.example.com/x", "username", all...))
	for key, want := range map[string]string{
		"u1": `u"1`, "p1": "<p>" + hidden, "u2": "u2", "p2": "p2:x", "public": "",
	} {
		if got, err := base64.StdEncoding.DecodeString(r.vars.items[path][key]); err != nil || string(got) != want {
			t.Errorf("%s is %s, %v, want %s", key, got, err, want)
		}
	}
	_, err := r.sync(pod, Fresh, item("x", "a.example.com/x", "username", "bad"))
	if err == nil || !strings.Contains(err.Error(), "imagePullSecret ns/bad is not a valid Docker configuration") {
		t.Errorf("%v", err)
	}
}
