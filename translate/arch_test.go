package translate

import (
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestRequiredArchitecture(t *testing.T) {
	term := func(operator, values string) string {
		return "{matchExpressions: [{key: kubernetes.io/arch, operator: " + operator + ", values: [" + values + "]}]},"
	}
	required := func(terms string) string {
		return "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [" + terms + "]}}}"
	}
	const arm, other = "nodeSelector: {kubernetes.io/arch: arm64}, ", "{matchExpressions: [{key: a, operator: Exists}]}"
	for _, c := range [][2]string{
		{"", ""},
		{arm, "= arm64"},
		{"nodeSelector: {beta.kubernetes.io/arch: amd64}", "= amd64"},
		{required(term("In", "amd64") + "{}"), "= amd64"},
		{required(term("In", "amd64") + term("In", "arm64")), "set_contains_any amd64,arm64"},
		{required(term("NotIn", "arm, arm64, '386'")), "set_contains_any amd64,loong64,ppc64le,riscv64,s390x"},
		{required(term("In", "amd64") + other), ""},
		{required(term("Exists", "")), ""},
		{arm + required(term("In", "amd64, arm64")), "= arm64"},
		{arm + required(term("In", "amd64")), "= none"},
	} {
		b := builder{pod: &corev1.Pod{}, job: &api.Job{}}
		if err := yaml.UnmarshalStrict([]byte("{"+c[0]+"}"), &b.pod.Spec); err != nil {
			t.Fatal(err)
		}
		b.placement()
		got := ""
		for _, k := range b.job.Constraints {
			got += k.Operand + " " + k.RTarget
		}
		if got != c[1] {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}
}
