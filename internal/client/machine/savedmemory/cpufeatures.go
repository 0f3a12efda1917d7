package savedmemory

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

// withdrawnFeatures are those that no guest uses. Intel has withdrawn PCOMMIT before any CPU had it, but the model max
// of qemu 7.2 has it.
var withdrawnFeatures = map[string]uint64{"7.0.EBX": 1 << 22}

// featureNames has qemu's names for the bits of CPUID in which servers usually differ, from bit 0 on. "-" is no name.
var featureNames = map[string]string{
	"1.0.ECX": "pni pclmulqdq dtes64 monitor ds-cpl vmx smx est tm2 ssse3 cid - fma cx16 xtpr pdcm " +
		"- pcid dca sse4.1 sse4.2 x2apic movbe popcnt tsc-deadline aes xsave - avx f16c rdrand hypervisor",
	"7.0.EBX": "fsgsbase tsc-adjust sgx bmi1 hle avx2 - smep bmi2 erms invpcid rtm - - mpx - " +
		"avx512f avx512dq rdseed adx smap avx512ifma - clflushopt clwb intel-pt avx512pf avx512er avx512cd sha-ni " +
		"avx512bw avx512vl",
	"7.0.ECX": "- avx512vbmi umip pku - waitpkg avx512vbmi2 - gfni vaes vpclmulqdq avx512vnni avx512bitalg - " +
		"avx512-vpopcntdq - la57 - - - - - rdpid - bus-lock-detect cldemote - movdiri movdir64b - sgxlc pks",
	"7.0.EDX": "- - avx512-4vnniw avx512-4fmaps fsrm - - - avx512-vp2intersect - md-clear - - - serialize - " +
		"tsx-ldtrk - - - - - amx-bf16 avx512-fp16 amx-tile amx-int8 spec-ctrl stibp - arch-capabilities core-capability ssbd",
	"d.1.EAX": "xsaveopt xsavec xgetbv1 xsaves xfd",
	"80000001.0.ECX": "lahf-lm cmp-legacy svm extapic cr8legacy abm sse4a misalignsse 3dnowprefetch osvw ibs xop " +
		"skinit wdt - lwp fma4 tce - nodeid-msr - tbm topoext perfctr-core perfctr-nb",
	"80000001.0.EDX": "- - - - - - - - - - - syscall - - - - - - - - nx - mmxext - - fxsr-opt pdpe1gb rdtscp - lm",
}

// missingFeatures names what a guest that ran on one CPU would miss on another. New microcode may add features.
func missingFeatures(was, is *monitor.CPU) string {
	const most = 12
	var named, others []string
	for _, word := range slices.Sorted(maps.Keys(was.Features)) {
		lost, names := was.Features[word]&^is.Features[word]&^withdrawnFeatures[word], strings.Fields(featureNames[word])
		for bit := range 64 {
			switch {
			case lost>>bit&1 == 0:
			case bit < len(names) && names[bit] != "-":
				named = append(named, names[bit])
			default:
				others = append(others, fmt.Sprintf("bit %d of CPUID %.20q", bit, word)) // the volume is not trusted
			}
		}
	}
	all := append(named, others...)
	if len(all) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(all[:most], ", "), len(all)-most)
	}
	return strings.Join(all, ", ")
}

// compareCPUs returns why a memory does not fit another CPU. The models count only if sameNumbers is true.
func compareCPUs(was, is *monitor.CPU, sameNumbers bool) error {
	var causes []string
	if was.Model != is.Model && sameNumbers {
		causes = append(causes, fmt.Sprintf("the CPU model was %.100q, and is now %q", was.Model, is.Model))
	}
	if missing := missingFeatures(was, is); missing != "" {
		causes = append(causes, "the CPU lacks features that it had: "+missing)
	}
	if len(causes) == 0 {
		return nil
	}
	return fmt.Errorf("%s. To move VMs between unequal clients, name a common model (docs/vms/suspend.md)",
		strings.Join(causes, ", and "))
}
