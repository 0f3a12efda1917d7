package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestLimitsOfSizes(t *testing.T) {
	for arg, want := range map[string]string{
		"--disk=1Pi": "^1Pi$", "--disk=1500Ti": "at most 1Pi", "--disk=99999999999P": "at most 1Pi", "--disk=20": "with the unit",
		"--disk=1G": "^1G$", "--disk=1.1Gi": "^1127Mi$", "--memory=16Mi": "at least 17Mi", "--memory=4Ti": "at most 3999872Mi",
		"--cpus=500m": "^500m$", "--cpus=99999999999P": "up to 255",
	} {
		flags, got := pflag.NewFlagSet("", pflag.ContinueOnError), ""
		flags.SetOutput(io.Discard)
		new(size).bind(flags, "", "", "")
		if err := flags.Parse([]string{arg}); err != nil {
			got = err.Error()
		}
		if flags.Visit(func(f *pflag.Flag) { got = f.Value.String() }); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%s: got %s, want %s", arg, got, want)
		}
	}
}

func TestRepeatedCreate(t *testing.T) {
	first := design{name: "web", class: claimcheck.Class, keys: "key", userData: []byte("a"), screen: true, lan: "office"}
	first.disk.Quantity = resource.MustParse("2Gi")
	set, root := stoppedVM(first)
	set.Spec.Template.Annotations[translate.AnnotationVMDiskBus] = "sata"
	secret := secretFor("web", first.userData)
	secret.Namespace = testNamespace
	s := fakeSession(set, root, secret)
	m, _ := mustFind(t, s, "web")
	for want, change := range map[string]func(*create){
		"<nil>":            func(c *create) { c.disk.Quantity, c.screen = resource.MustParse("3Gi"), false },
		"--disk:":          func(c *create) { c.disk.Quantity = resource.MustParse("1Gi") },
		"--cpus, --memory": func(c *create) { c.cpus.Quantity, c.memory.Quantity = c.disk.Quantity, c.disk.Quantity },
		"--ssh-key:":       func(c *create) { c.keys = "" },
		"--user-data:":     func(c *create) { c.userData = []byte("b") },
		"--lan, --mac:":    func(c *create) { c.lan, c.mac = "lab", "00:50:56:00:00:07" },
		"--keep-address, --site, --storage-class, --uefi:": func(c *create) {
			c.keepAddress, c.site, c.class, c.uefi = true, "east", "fast", true
		},
	} {
		c := &create{design: first, diskGiven: true}
		change(c)
		if err := (again{c, s, m}).check(t.Context(), c.statefulSet()); !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestMACIsTakenInOneLAN(t *testing.T) {
	const mac = "00:50:56:00:00:07"
	set, root := stoppedVM(design{name: "web", lan: "office", mac: mac})
	s := fakeSession(set, root, &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: claimcheck.Class}})
	_, all := mustFind(t, s, "web")
	for lan, taken := range map[string]bool{"office": true, "lab": false} {
		c := &create{design: design{name: lan, class: claimcheck.Class, lan: lan, mac: mac}}
		if err := c.check(t.Context(), s, all, c.statefulSet(), nil); strings.Contains(fmt.Sprint(err), "--mac") != taken {
			t.Errorf("LAN %s: got %v", lan, err)
		}
	}
}

func TestStateOfBoot(t *testing.T) {
	ready := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue}
	unplaced := func(why string) corev1.PodCondition {
		return corev1.PodCondition{Type: translate.ConditionPlaced, Status: corev1.ConditionFalse, Message: why}
	}
	const lacking, full = "1 clients filtered by constraint (" + vmboot.LacksUEFI + ")", ", 1 clients without enough cpu"
	for want, all := range map[string][][]corev1.PodCondition{
		"Running":         {{ready}, {ready, vmboot.ConditionFor(vmboot.Booted, false)}},
		"Starting":        {{ready, vmboot.ConditionFor(vmboot.Firmware, false)}, {unplaced(lacking + full)}},
		"NoBootDevice":    {{ready, vmboot.ConditionFor(vmboot.NoBootDevice, true)}},
		"CloudInitFailed": {{vmboot.ConditionFor(vmboot.CloudInitFailed, false)}},
		"NoUEFIFirmware":  {{unplaced(lacking)}},
	} {
		for _, conditions := range all {
			m := &machine{pod: &corev1.Pod{Status: corev1.PodStatus{Conditions: conditions}}}
			if got := m.state(); got != want {
				t.Errorf("%v: got %s, want %s", conditions, got, want)
			}
		}
	}
}

func TestLastWordsOfHostileGuest(t *testing.T) {
	text := "\x1bc\x1b[?7lSeaBIOS\r\n\n  \r\nPress Ctrl-B\b \b\b \bnet0\r\nold\rnew\r\n\x1b]0;title\a\u202e"
	lines := plainLines([]byte(text + strings.Repeat("x", 900)))
	if want := []string{"SeaBIOS", "net0", "new"}; len(lines) != 4 || !slices.Equal(lines[:3], want) {
		t.Fatalf("got %q, want %q and one more", lines, want)
	}
	var out strings.Builder
	s := fakeSession()
	s.show = newDisplay(&out)
	w := s.waitFor("nothing")
	w.follow(t.Context(), &corev1.Pod{}, true)
	w.quote("Title:", lines)
	for range 2 {
		_ = w.until(t.Context(), func() (bool, error) { return false, fail(errors.ErrUnsupported) })
	}
	want := `^Title:\n(  \| [ -~]{1,220}\n){4}The console's last lines:\n  \| fake logs\n$`
	if !regexp.MustCompile(want).MatchString(out.String()) {
		t.Errorf("got %q, want %s", &out, want)
	}
}

// The status of a pod that has waited can be older than the client's new firmware.
func TestNoUEFIEndsWait(t *testing.T) {
	set, root := stoppedVM(design{name: "web", uefi: true})
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: testNamespace, Name: "web-0", UID: "1"}}
	pod.Status.Conditions = []corev1.PodCondition{
		{Type: translate.ConditionPlaced, Status: corev1.ConditionFalse, Message: "filtered by constraint " + vmboot.LacksUEFI},
	}
	s := fakeSession(set, root, pod)
	m, _ := mustFind(t, s, "web")
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // each wait has one look
	for _, want := range []string{"install the package ovmf", "stopped waiting"} {
		if err := s.beginStart(ctx, m, nil).untilReady(ctx); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
