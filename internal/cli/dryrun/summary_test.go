package dryrun

import (
	"encoding/json"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"
)

func podManifest(spec, container string) string {
	return "---\n{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: 'app:1', " +
		container + "}], " + spec + "}}\n"
}

// The printed host access suffices, and no part of it can be left out.
func TestSmallestHostAccess(t *testing.T) {
	for _, c := range []struct{ input, want string }{
		{podManifest("hostNetwork: true", "ports: [{containerPort: 80}]"), "hostNetwork: true"},
		{podManifest("hostPID: true, hostIPC: true", "ports: [{containerPort: 80, hostPort: 80}]"),
			"{hostPID: true, hostIPC: true, hostPorts: true}"},
		{podManifest("", "securityContext: {seLinuxOptions: {}, capabilities: {add: [cap_net_admin, NET_RAW]}}") +
			podManifest("", "securityContext: {privileged: true, capabilities: {add: [NET_ADMIN, IPC_LOCK]}}"),
			"{privileged: true, capabilities: [IPC_LOCK, NET_ADMIN]}"},
		{podManifest("", "securityContext: {seccompProfile: {type: Unconfined}, capabilities: {add: [SYS_TIME, ALL]}}"),
			"{unconfined: true, capabilities: [ALL]}"},
		{podManifest("securityContext: {sysctls: [{name: net.core.somaxconn}, {name: net.ipv4.tcp_syncookies}]}", "") +
			podManifest("securityContext: {sysctls: [{name: net/core/somaxconn}]}", ""), "sysctls: [net.core.somaxconn]"},
		{podManifest("volumes: [{name: a, hostPath: {path: /a/b}}, {name: b, hostPath: {path: /a b}}]", "") +
			podManifest("volumes: [{name: a, hostPath: {path: /a/}}]", ""), "hostPaths: [/a b, /a]"},
		{podWithClaim + claimManifest("volumeName: v") +
			"---\n{apiVersion: v1, kind: PersistentVolume, metadata: {name: v}, spec: {local: {path: /v}}}", "hostPaths: [/v]"},
		{`{apiVersion: v1, kind: Pod, metadata: {annotations: {nomad-kubelet.io/vm-hugepages: "true",
  nomad-kubelet.io/vm-pci-devices: "0000:3b:00.0"}},
  spec: {runtimeClassName: nomad-vm, containers: [{name: c, image: /images/a.qcow2}]}}`,
			`{hugePages: /dev/hugepages, pciDevices: ["0000:3b:00.0"], imagePaths: [/images/a.qcow2]}`},
	} {
		out, errOut, _ := runTranslate(t, c.input, "-o", "notes")
		_, printed, _ := strings.Cut(out, "\nhostAccess:\n")
		var got, want map[string]any
		if yaml.Unmarshal([]byte(printed), &got) != nil || yaml.Unmarshal([]byte(c.want), &want) != nil ||
			!cmp.Equal(got, want) {
			t.Errorf("want %s in:\n%s%s", c.want, errOut, out)
			continue
		}
		runs := func(access map[string]any) bool {
			file := t.TempDir() + "/config.yaml"
			text, _ := json.Marshal(access)
			if err := os.WriteFile(file, []byte("virtualNodes: [{name: a, hostAccess: "+string(text)+"}]"), 0o600); err != nil {
				t.Fatal(err)
			}
			out, _, err := runTranslate(t, c.input, "-o", "notes", "--config", file)
			if err != nil && !strings.HasSuffix(out, printed) {
				t.Errorf("with %s, the advice is different: %v\n%s", text, err, out)
			}
			return err == nil
		}
		if !runs(got) {
			t.Errorf("%s does not suffice", c.want)
		}
		for key, value := range got {
			list, _ := value.([]any)
			for i := range max(len(list), 1) {
				less := maps.Clone(got)
				if delete(less, key); list != nil {
					less[key] = slices.Concat(list[:i], list[i+1:])
				}
				if runs(less) {
					t.Errorf("%v suffices instead of %s", less, c.want)
				}
			}
		}
	}
}

var podWithClaim = podManifest("volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]", "")

func claimManifest(spec string) string {
	return "---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {" + spec + "}}\n"
}

func TestClassesOfASite(t *testing.T) {
	file := t.TempDir() + "/config.yaml"
	if err := os.WriteFile(file, []byte("site: east"), 0o600); err != nil {
		t.Fatal(err)
	}
	for class, runs := range map[string]bool{"null": true, "nomad-host-volume-east": true, "nomad-host-volume": false} {
		input := podWithClaim + claimManifest("storageClassName: "+class)
		_, errOut, err := runTranslate(t, input, "-o", "notes", "--config", file, "--run", "sandbox")
		if (err == nil) != runs || strings.Contains(errOut, "set it to nomad-host-volume-east") == runs {
			t.Errorf("class %s: got %v\n%s", class, err, errOut)
		}
	}
}

func TestChartVerdicts(t *testing.T) {
	object := func(version, kind, rest string) string {
		return "---\n{apiVersion: " + version + ", kind: " + kind + ", metadata: {name: o}, " + rest + "}\n"
	}
	custom := func(spec string) string { return object("example.org/v1", "Thing", "spec: {"+spec+"}") }
	const (
		template = "template: {spec: {containers: [{name: c, image: a}]}}"
		many     = "accessModes: [ReadWriteMany]"
	)
	plain, ofClass := podManifest("", ""), podWithClaim+claimManifest("storageClassName: o")
	class := func(p string) string { return object("storage.k8s.io/v1", "StorageClass", "provisioner: "+p) }
	agent := object("apps/v1", "DaemonSet", "spec: {template: {spec: {hostPID: true, containers: [{name: c, image: a}]}}}")
	policy := object("networking.k8s.io/v1", "NetworkPolicy", "spec: {podSelector: {}}")
	for name, c := range map[string]struct {
		input, flags string
		runs         bool
		want         string
	}{
		"volume without a source": {podManifest("volumes: [{name: v}]", ""), "", true, "1 of 1 workloads"},
		"default account": {podManifest("", "env: [{name: A, valueFrom: {fieldRef: {fieldPath: spec.serviceAccountName}}}]"),
			"-o json", true, `"A": "default"`},
		"memory":        {plain, "", true, "hard limit of 128 MiB: 1"},
		"no class":      {podWithClaim + claimManifest("selector: {}"), "", true, "No additional hostAccess"},
		"unknown class": {ofClass, "", false, "StorageClass o is not known"},
		"foreign class": {ofClass + class("example.org"), "", false, "volumes of StorageClass o"},
		"own class":     {ofClass + class("host-volume.nomad-kubelet.io"), "", true, "1 of 1"},
		"empty class":   {podWithClaim + claimManifest("storageClassName: ''"), "", true, "gets no new volume"},
		"NFS": {ofClass + object("v1", "PersistentVolume", "spec: {storageClassName: o, nfs: {}}"),
			"", false, "NFS"},
		"NFS class": {ofClass + class("nfs.csi.k8s.io, parameters: {server: nas, share: /a, subDir: '${pv.metadata.name}'}"),
			"", false, "nfsServers:\n  - nas"},
		"inline NFS": {podManifest("volumes: [{name: v, nfs: {server: nas, path: /a}}]", ""),
			"", false, "nfsPaths:\n  - nas:/a\n  nfsServers:\n  - nas"},
		"shared class": {ofClass + class("o") + object("storage.k8s.io/v1", "CSIDriver", "spec: {attachRequired: false}"),
			"", false, "csiDrivers:\n  - o"},
		"attached class": {ofClass + class("o") + object("storage.k8s.io/v1", "CSIDriver", "spec: {}"),
			"", false, "has attachRequired"},
		"block device":     {podWithClaim + claimManifest("volumeMode: Block"), "", false, "volumeMode Block"},
		"clone":            {podWithClaim + claimManifest("dataSource: {name: a}"), "", false, "dataSource"},
		"claim on its own": {claimManifest(many), "", false, "PersistentVolumeClaim default/data: rejected"},
		"ephemeral claim": {podManifest("volumes: [{name: v, ephemeral: {volumeClaimTemplate: {spec: {"+many+"}}}}]", ""),
			"", false, `claim "p-v": access mode`},
		"claim template": {object("apps/v1", "StatefulSet",
			"spec: {"+template+", volumeClaimTemplates: [{metadata: {name: v}, spec: {"+many+"}}]}"), "", false, `"v-o-0"`},
		"operator's pods": {custom("head: {" + template + "}, workers: [{podSpec: {hostPID: true, containers: [{name: c}]}}]"),
			"", false, "Thing default/o (spec.workers[0].podSpec): rejected: spec.hostPID"},
		"partial template": {custom("template: {spec: {own: 1, containers: [{image: a, " +
			"volumeMounts: [{name: v, mountPath: /v}]}]}}"), "", true, "1 of 1"},
		"operator's claim": {custom("volumeClaimTemplate: {spec: {" + many + "}}"), "", false, "ReadWriteMany"},
		"pattern": {plain + custom("pattern: {spec: {hostPID: true, containers: [{name: '*', image: a}]}}"), "", true,
			"has no pod template"},
		"useless access": {podManifest("hostPID: true, hostUsers: false", ""), "", false, "No additional hostAccess helps"},
		"misspelt kind":  {plain + object("apps/v1", "Deploymnet", ""), "", true, "are not checked: 1"},
		"CR":             {strings.ReplaceAll(plain+agent, "\n", "\r"), "", false, "1 of 2"},
		"odd template":   {plain + custom("containers: [{name: c, env: {a: b}}]"), "", true, "is not checked"},
		"huge quantity": {custom("containers: [{name: c, resources: {limits: {cpu: '1e-999999999'}}}], own: 1") + agent, "",
			false, "is not checked"},
		"DaemonSet":          {plain + agent, "", false, "leaves on the regular nodes: 1"},
		"DaemonSet, always":  {plain + agent, "--run always", true, "stay on the regular nodes: 1"},
		"DaemonSet, sandbox": {plain + agent, "--run sandbox", false, "No additional hostAccess"},
		"overhead":           {plain, "--run sandbox -o json", true, `"MemoryMB": 176`},
		"VM in a sandbox":    {podManifest("runtimeClassName: nomad-vm", ""), "--run sandbox", false, "must run in gVisor"},
		"policy":             {plain + policy, "", false, "the node does not enforce: 1"},
		"policy, always":     {plain + policy, "--run always", false, "NetworkPolicy o selects"},
		"ignored policy": {plain + policy + "---\n{apiVersion: v1, kind: Namespace, metadata: {name: default, " +
			"labels: {nomad-kubelet.io/network-policies: ignore}}}", "--run always", true, "1 of 1"},
		"namespace": {plain + strings.Replace(policy, "name: o", "name: o, namespace: app", 1), "--run always -n app", false,
			"Pod app/p: rejected"},
	} {
		out, errOut, err := runTranslate(t, c.input, strings.Fields("-o notes "+c.flags)...)
		if (err == nil) != c.runs || !strings.Contains(errOut+out, c.want) {
			t.Errorf("%s: got the error %v, want %q in:\n%s%s", name, err, c.want, errOut, out)
		}
	}
}
