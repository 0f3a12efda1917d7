package configguard

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A new key needs a guard, or a reason here. TestNodePerClient in test/e2e tries the guards.
func TestEachKeyIsJudged(t *testing.T) {
	var judged []string
	for _, keys := range map[string]string{
		"the chart and install refuse any change":   "site",
		"its items and their labels are compared":   "virtualNodes nodeLabels",
		"it concerns only nomad-kubelet itself":     "kubeconfig leaderElection kubelet healthAddress webhookAddress logLevel logFormat",
		"it matters only after a fault":             "orphanGuard unreachableAfter",
		"existing volumes stay in use":              "volumes",
		"moving pods back is what the key asks for": "burst",
		"it has no effect on an existing Node":      "providerID companionImage",
		"it applies only to new jobs": "networkPolicies policiesExemptClient sandboxAcceptsVMs limits prePull nomadPriority " +
			"podsPerClient processLimit memoryOversubscription defaultMemoryMB clusterDNS clusterDomain hostAccess defaultVMNetwork " +
			"defaultKernelRights sandboxClass burstCIDR",
	} {
		judged = append(judged, strings.Fields(keys)...)
	}
	applied := &config.Config{VirtualNodes: []config.VirtualNode{{Name: "a"}, {Name: "removed"}}}
	next := &config.Config{
		Cluster: "b", Nomad: config.Nomad{Region: "b"}, DiskPressure: config.DiskPressure{MinFree: "1%"},
		VirtualNodes: []config.VirtualNode{{
			Name: "a", NodePool: "b", Datacenters: []string{"b"}, NodePerClient: true, MaxClients: 1, ClientMeta: []string{"b"},
			Network: translate.NetworkHost, Runtimes: map[string]translate.Runtime{"b": {Sandbox: true}},
			Namespace: "b", Labels: map[string]string{"b": "b"}, Taints: &[]corev1.Taint{}, Autoscale: &config.Autoscale{},
		}},
	}
	for range changes(applied, next) {
		c := changes(applied, next)[0]
		judged = append(judged, c.Key[strings.LastIndexByte(c.Key, '.')+1:])
		c.undo()
	}
	if left := changes(applied, next); len(left) > 0 {
		t.Errorf("%s is not undone", left[0].Key)
	}
	for _, section := range []reflect.Type{reflect.TypeFor[config.Config](), reflect.TypeFor[config.VirtualNode]()} {
		for field := range section.Fields() {
			if key, _, _ := strings.Cut(field.Tag.Get("json"), ","); !slices.Contains(judged, key) {
				t.Errorf("can a change of %s stop pods?", key)
			}
		}
	}
}

func TestNoSecretIsStoredOrPrinted(t *testing.T) {
	c := &config.Config{
		Nomad: config.Nomad{Address: "https://admin:hunter2@nomad.invalid"},
		VirtualNodes: []config.VirtualNode{{Runtimes: map[string]translate.Runtime{
			"": {Config: map[string]any{"auth": map[string]string{"password": "hunter2"}}},
		}}},
	}
	stored, err := json.Marshal(withoutSecrets(c))
	if text := string(stored) + changes(&config.Config{}, c)[0].String(); err != nil || strings.Contains(text, "hunter2") {
		t.Errorf("got %s and the error %v", text, err)
	}
	if c.VirtualNodes[0].Runtimes[""].Config["auth"] == nil {
		t.Error("the configuration has lost its login")
	}
}
