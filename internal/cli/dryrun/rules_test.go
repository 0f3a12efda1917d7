package dryrun

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestTranslateRefusesLikeTheAPIServer(t *testing.T) {
	const at = "spec.containers[0]."
	deployment := func(metadata, container string) string {
		return "{apiVersion: apps/v1, kind: Deployment, metadata: " + metadata +
			", spec: {template: {spec: {containers: [{image: 'a:1', " + container + "}]}}}}"
	}
	for input, want := range map[string]string{
		podManifest("", "env: [{name: A, value: 1.10}]"):          "Pod p: " + at + "env[0].value: YAML reads the value as a number",
		podManifest("", "env: [{name: A, value: yes}]"):           "as a Boolean: put it in quotes",
		podManifest("", "args: [0755]"):                           at + "args[0]: YAML reads the value as a number",
		podManifest("", "ports: [{containerPort: '80'}]"):         `containerPort: "80" must be a whole number`,
		podManifest("", "resources: {limits: {memory: 256MB}}"):   "Pod p: " + at + `resources.limits.memory: "256MB" must be a quantity`,
		podManifest("", "Args: [a]"):                              `unknown field "` + at + `Args"`,
		podManifest("securitycontext: {}", ""):                    `unknown field "spec.securitycontext"`,
		podManifest("initContainers: [{name: c, image: a}]", ""):  at + `name: "c" is used twice`,
		podManifest("volumes: [{name: my.conf}]", ""):             `spec.volumes[0].name: "my.conf" must have at most 63`,
		podManifest("", "ports: [{name: prometheus-metrics}]"):    "must have at most 15 characters",
		deployment("{name: web}", "name: Web_1"):                  "Deployment web: pod template: " + at + `name: "Web_1" must have`,
		deployment("{name: Web}", "name: c"):                      `metadata.name: "Web" must have at most 253`,
		deployment("{name: web, labels: {v: 1.0+a}}", "name: c"):  `metadata.labels[v]: "1.0+a" must have`,
		"{apiVersion: v1, kind: Service, metadata: {name: a.b}}":  `metadata.name: "a.b" must have at most 63`,
		"{apiVersion: v1, kind: Secret, stringData: {pin: 4711}}": "stringData.pin: YAML reads the value as a number:",
		"{apiVersion: v1, kind: Secret, data: {pin: '4711!'}}":    "data.pin: is a string, but must be a string in base64",
		"{apiVersion: v1, kind: Secret, data: 'pin=4711'}":        "data: is a string, but must be a map",

		podManifest("", "resources: {requests: {cpu: 2}, limits: {cpu: 500m}}"): "requests.cpu: 2 is above the limit of 500m",
	} {
		_, _, err := runTranslate(t, input)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "4711") {
			t.Errorf("%s\ngot %s, want %q", input, got, want)
		}
	}
}

func TestTranslateForAnInstallation(t *testing.T) {
	const policy = "---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {}}\n"
	const role = "---\n{apiVersion: rbac.authorization.k8s.io/v1, kind: Role}\n"
	input := podManifest("", "") + podManifest("", "resources: {requests: {memory: 16Mi}}") + role
	out, errOut, err := runTranslate(t, input, "-o", "notes")
	if err != nil || strings.Count(out, "dnsPolicy") != 1 || errOut != "" ||
		!strings.Contains(out, "hard limit of 128 MiB: 1;") || !strings.Contains(out, "request is their hard limit: 1;") {
		t.Errorf("without a configuration: %v\n%s%s", err, errOut, out)
	}

	values := t.TempDir() + "/values.yaml"
	const text = `podNetwork: {consulAddress: "http://consul:8500"}
config: {virtualNodes: [{name: own, memoryOversubscription: true, limits: {memory: 64}}]}`
	if err := os.WriteFile(values, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	out, errOut, err = runTranslate(t, input+policy, "-o", "notes", "--run", "always", "--config", values)
	const want = "\nSummary: 2 of 2 workloads can run on virtual node own.\nNo additional hostAccess is needed.\n"
	if err != nil || out != want || !strings.Contains(errOut, "warning: virtualNodes[0].limits.memory") {
		t.Errorf("with values: %v\n%s%s", err, errOut, out)
	}
}

// fsGroup reaches the files of a volume that our provisioner makes.
func TestTranslateKnowsLocalClaims(t *testing.T) {
	input := podManifest("securityContext: {fsGroup: 5}, volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]",
		"volumeMounts: [{name: v, mountPath: /v}]") + claimManifest("")
	if out, errOut, err := runTranslate(t, input, "-o", "notes"); err != nil || strings.Contains(out, "fsGroup") {
		t.Errorf("%v\n%s%s", err, errOut, out)
	}
}

// install writes the value oversubscription, and no setting of the virtual node.
func TestTranslateKnowsOversubscription(t *testing.T) {
	for text, capped := range map[string]bool{
		"{oversubscription: true, config: {virtualNodes: [{name: a}]}}":                                false,
		"{oversubscription: true, config: {}}":                                                         false,
		"{oversubscription: false, config: {}}":                                                        true,
		"{oversubscription: true, config: {virtualNodes: [{name: a, memoryOversubscription: false}]}}": true,
	} {
		values := t.TempDir() + "/values.yaml"
		if err := os.WriteFile(values, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		out, errOut, err := runTranslate(t, podManifest("", ""), "-o", "notes", "--config", values)
		if err != nil || strings.Contains(out, "hard limit") != capped {
			t.Errorf("%s: want a hard limit: %t, got %v\n%s%s", text, capped, err, errOut, out)
		}
	}
}
