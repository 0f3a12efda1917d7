package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
)

// Warning describes a setting that does not do what it seems to. It is no error, so that existing files keep working.
type Warning struct {
	// Key is the path of the setting, or of the file.
	Key, Found, Effect, Fix string
}

func (w Warning) String() string {
	return fmt.Sprintf("%s: %s: %s: %s", w.Key, w.Found, w.Effect, w.Fix)
}

// Check returns the warning as a line of a report.
func (w Warning) Check() report.Check {
	return report.Check{
		Where: "configuration", What: w.Key, Result: report.Warn, Found: w.Found, Breaks: w.Effect, Remedy: w.Fix,
	}
}

// LogWarnings writes a line for each warning.
func LogWarnings(log hclog.Logger, all []Warning) {
	for _, w := range all {
		log.Warn("configuration: "+w.Effect, "key", w.Key, "found", w.Found, "fix", w.Fix)
	}
}

// FileWarnings returns what [Decode] and [DecodeSome] leave out of a file. That can be the cause of a later error. It
// returns nothing for a file that it cannot read.
func FileWarnings(path string) []Warning {
	data, _ := textfile.Read(path)
	return slices.Concat(DocumentWarnings(path, data), keyWarnings(path, data), unknownValues(path, data))
}

// DocumentWarnings returns a warning if the text of a file has several documents.
func DocumentWarnings(path string, data []byte) []Warning {
	d := yaml.NewDecoder(bytes.NewReader(data))
	for n := 1; ; n++ {
		var doc yaml.Node
		err := d.Decode(&doc)
		switch {
		case errors.Is(err, io.EOF), err != nil && n == 1:
			return nil
		case n > 1 && (err != nil || len(doc.Content) > 0 && doc.Content[0].Tag != "!!null"):
			return []Warning{{path, fmt.Sprint("document ", n),
				"nomad-kubelet reads only the first document, and Helm may merge them",
				"remove the lines with ---, and merge the keys"}}
		}
	}
}

// Warnings returns the settings that are accepted, but are probably mistakes. The configuration must be valid.
func (c *Config) Warnings() (all []Warning) {
	unused := func(key string) { all = append(all, Warning{key, "set", "the key has no effect", "remove the key"}) }
	size := func(key string, setting any) {
		if q, err := resource.ParseQuantity(fmt.Sprint(setting)); err == nil && q.Sign() > 0 && q.Value() < 1<<20 {
			all = append(all, Warning{key, fmt.Sprint(setting), fmt.Sprintf("the size is only %d bytes", q.Value()),
				"add the unit Mi or Gi; m means a thousandth"})
		}
	}
	size("diskPressure.minFree", c.DiskPressure.MinFree)
	for i, n := range c.VirtualNodes {
		at := fmt.Sprintf("virtualNodes[%d].", i)
		if n.CompanionImage != "" {
			unused(at + "companionImage")
		}
		if n.HostAccess.ImageCache != "" {
			unused(at + "hostAccess.imageCache")
		}
		size(at+"limits.memory", n.Limits[corev1.ResourceMemory])
		for _, name := range n.HostAccess.Capabilities {
			if !slices.Contains(capabilities, strings.TrimPrefix(strings.ToUpper(name), "CAP_")) {
				all = append(all, Warning{at + "hostAccess.capabilities", fmt.Sprintf("%q", name),
					"Linux has no such capability", "use a name from capabilities(7), such as NET_ADMIN"})
			}
		}
	}
	return all
}

// capabilities has those of Linux since 5.9 (include/uapi/linux/capability.h), and the name for all of them.
var capabilities = strings.Fields(`ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN
	DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD
	NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT
	SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM`)
