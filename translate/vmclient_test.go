package translate

import (
	"strings"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"
	"github.com/zclconf/go-cty/cty/function/stdlib"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

// onClient evaluates an argument as a Nomad client with this version of qemu and this metadata does.
func onClient(t *testing.T, arg, qemu string, meta map[string]cty.Value) string {
	t.Helper()
	attr := cty.StringVal(qemu)
	for _, key := range []string{"version", "qemu", "driver"} {
		attr = cty.ObjectVal(map[string]cty.Value{key: attr})
	}
	template, invalid := hclsyntax.ParseTemplate([]byte(arg), "args", hcl.InitialPos)
	value, failed := template.Value(&hcl.EvalContext{
		Variables: map[string]cty.Value{"attr": attr, "meta": cty.ObjectVal(meta)},
		Functions: map[string]function.Function{"substr": stdlib.SubstrFunc, "length": stdlib.LengthFunc},
	})
	if all := invalid.Extend(failed); all.HasErrors() {
		t.Fatal(all)
	}
	return value.AsString()
}

func TestVMArgumentsOfClient(t *testing.T) {
	model := func(name string) map[string]cty.Value {
		return map[string]cty.Value{vmdefinition.CPUMeta: cty.StringVal(name)}
	}
	for name, c := range map[string]struct {
		qemu, onStop, ofVolume string
		meta                   map[string]cty.Value
		want, not              string
	}{
		"no model":      {"7.2.22", vmShutDown, "max", nil, "-mon chardev=monitor,mode=readline", "-cpu"},
		"empty model":   {"11.1.2", vmShutDown, "max", model(""), "-mon chardev=end,mode=control", "-cpu"},
		"own model":     {"9.0.0", vmShutDown, "max", model("Nehalem"), "-cpu Nehalem", "-cpu max"},
		"saved":         {"10.0.2", vmSuspend, "max", model("Nehalem"), "-cpu max", "Nehalem"},
		"saved earlier": {"7.2.22", vmSuspend, "", model("max"), "-mon chardev=control,mode=control", "-cpu"},
		"qemu 12":       {"12.0.0", vmSuspend, "", nil, "-monitor chardev:monitor", "-mon "},
		"qemu 13":       {"13.1.0", vmShutDown, "", nil, "-qmp chardev:end", "mode=control"},
	} {
		pod, in := readCase(t, "testdata/vm-definitions/base")
		pod.Annotations[AnnotationVMOnStop], pod.Spec.Containers[0].Command = c.onStop, []string{"true"}
		in.Claims["root"].Volume.CSI.VolumeAttributes[vmdefinition.CPUAttribute] = c.ofVolume
		got := onClient(t, strings.Join(mustTask(t, pod, in).Config["args"].([]string), " "), c.qemu, c.meta)
		if !strings.Contains(got, c.want) || strings.Contains(got, c.not) {
			t.Errorf("%s: got %s, want %q and not %q", name, got, c.want, c.not)
		}
	}
}
