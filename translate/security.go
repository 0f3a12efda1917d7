package translate

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// maxID is the highest user or group ID.
const maxID = math.MaxInt32

// defaultCapabilities are Docker's default capabilities. Containers may always add them.
var defaultCapabilities = []string{
	"AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE",
	"NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
}

// userOf returns the user ID of a container. The container's setting takes precedence over the pod's.
func (b *builder) userOf(c *container) *int64 {
	if s := c.SecurityContext; s != nil && s.RunAsUser != nil {
		return s.RunAsUser
	}
	if s := b.pod.Spec.SecurityContext; s != nil {
		return s.RunAsUser
	}
	return nil
}

func (b *builder) groupOf(c *container) *int64 {
	if s := c.SecurityContext; s != nil && s.RunAsGroup != nil {
		return s.RunAsGroup
	}
	if s := b.pod.Spec.SecurityContext; s != nil {
		return s.RunAsGroup
	}
	return nil
}

// user sets the task's user and checks runAsNonRoot, as the kubelet does (pkg/kubelet/kuberuntime/security_context.go).
func (b *builder) user(c *container) {
	user, group := b.userOf(c), b.groupOf(c)
	field := c.path + ".securityContext"
	switch {
	case user != nil && group != nil:
		c.task.User = fmt.Sprintf("%d:%d", *user, *group)
	case user != nil:
		c.task.User = strconv.FormatInt(*user, 10)
	case group != nil && b.runtime.Driver == DriverDocker:
		c.runtimeSpec.Group = group
	case group != nil:
		b.reject(field+".runAsGroup", "driver %s requires the user too: set runAsUser", b.runtime.Driver)
	}
	nonRoot := b.pod.Spec.SecurityContext != nil && isTrue(b.pod.Spec.SecurityContext.RunAsNonRoot)
	if s := c.SecurityContext; s != nil && s.RunAsNonRoot != nil {
		nonRoot = *s.RunAsNonRoot
	}
	switch {
	case !nonRoot:
	case user == nil && b.runtime.Driver == DriverDocker:
		c.runtimeSpec.NonRoot = b.kubeletName(c)
	case user == nil:
		b.reject(field+".runAsNonRoot", "the image's user cannot be checked with driver %s: set runAsUser", b.runtime.Driver)
	case *user == 0:
		// Do not call b.reject, which would fail the pod. The pod must stay pending with CreateContainerConfigError, as
		// in the kubelet (kuberuntime/security_context_others.go).
		b.addMissing("container's runAsUser breaks non-root policy (%s)", b.kubeletName(c))
	}
}

// kubeletName formats the pod's and the container's names as the kubelet does in its messages.
func (b *builder) kubeletName(c *container) string {
	return fmt.Sprintf("pod: %q, container: %s", b.pod.Name+"_"+b.pod.Namespace+"("+string(b.pod.UID)+")", c.Name)
}

// security adds the security contexts to the configuration of the docker driver. It rejects settings that give a
// container control over the client, unless the virtual node allows them.
func (b *builder) security(c *container) {
	b.user(c)
	b.inUserNamespace(c)
	if groups := b.groups(); len(groups) > 0 {
		c.config["group_add"] = groups
	}
	var opts []string
	if b.ownKernel() {
		b.kernelSecurity(c)
	} else {
		b.privileges(c)
	}
	if s := c.SecurityContext; s != nil {
		if isTrue(s.ReadOnlyRootFilesystem) {
			c.config["readonly_rootfs"] = true
		}
		if s.AllowPrivilegeEscalation != nil && !*s.AllowPrivilegeEscalation {
			opts = append(opts, "no-new-privileges")
		}
		if asksForWindows(s.WindowsOptions) {
			b.reject(c.path+".securityContext.windowsOptions", "Windows containers are not supported")
		}
	}
	if !b.ownKernel() {
		opts = append(opts, b.profiles(c)...)
	}
	if len(opts) > 0 {
		c.config["security_opt"] = escapeAll(opts)
	}
	b.namespaces(c)
}

func (b *builder) privileges(c *container) {
	s := firstSet(c.SecurityContext)
	if isTrue(s.Privileged) {
		if !b.in.Node.HostAccess.Privileged {
			b.reject(c.path+".securityContext.privileged",
				"privileged containers are not allowed: set virtualNodes[].hostAccess.privileged")
		}
		c.config["privileged"] = true
	}
	b.capabilities(c, s.Capabilities)
}

// hostAllows reports whether hostAccess has a capability.
func (b *builder) hostAllows(name string) bool {
	return slices.ContainsFunc(b.in.Node.HostAccess.Capabilities, func(h string) bool {
		h = capability(corev1.Capability(h))
		return h == name || h == "ALL"
	})
}

func (b *builder) groups() []string {
	s := b.pod.Spec.SecurityContext
	if s == nil {
		return nil
	}
	var out []string
	for _, g := range s.SupplementalGroups {
		out = append(out, strconv.FormatInt(g, 10))
	}
	if s.FSGroup != nil {
		out = append(out, strconv.FormatInt(*s.FSGroup, 10))
	}
	return out
}

func (b *builder) capabilities(c *container, caps *corev1.Capabilities) {
	if caps == nil {
		return
	}
	dropped := map[string]bool{}
	for _, d := range caps.Drop {
		dropped[capability(d)] = true
	}
	var add []corev1.Capability
	for _, a := range caps.Add {
		name := capability(a)
		switch ok := slices.Contains(defaultCapabilities, name) || b.hostAllows(name); {
		case ok && dropped[name]:
			// containerd drops a capability that is in both lists, and Docker would add it.
		case ok:
			add = append(add, a)
		case name == ptrace && b.debugs(c):
			b.note(c.path+".securityContext.capabilities.add",
				"the container runs without SYS_PTRACE: to allow it, add it to virtualNodes[].hostAccess.capabilities")
		default:
			b.reject(c.path+".securityContext.capabilities.add",
				"capability %s is not allowed: add it to virtualNodes[].hostAccess.capabilities", name)
		}
	}
	for key, list := range map[string][]corev1.Capability{"cap_add": add, "cap_drop": caps.Drop} {
		var names []string
		for _, n := range list {
			names = append(names, escapeHCL(capability(n)))
		}
		if len(names) > 0 {
			c.config[key] = names
		}
	}
}

func capability(c corev1.Capability) string {
	return strings.TrimPrefix(strings.ToUpper(string(c)), "CAP_")
}

// profiles returns Docker's security options for seccomp, AppArmor and SELinux.
func (b *builder) profiles(c *container) (opts []string) {
	var seccomp *corev1.SeccompProfile
	var apparmor *corev1.AppArmorProfile
	var selinux *corev1.SELinuxOptions
	if s := b.pod.Spec.SecurityContext; s != nil {
		seccomp, apparmor, selinux = s.SeccompProfile, s.AppArmorProfile, s.SELinuxOptions
	}
	if s := c.SecurityContext; s != nil {
		if nonZero(s.SeccompProfile) {
			seccomp = s.SeccompProfile
		}
		if nonZero(s.AppArmorProfile) {
			apparmor = s.AppArmorProfile
		}
		selinux = cmp.Or(s.SELinuxOptions, selinux)
	}
	field := c.path + ".securityContext."
	if nonZero(seccomp) && seccomp.Type != corev1.SeccompProfileTypeRuntimeDefault &&
		b.unconfined(field+"seccompProfile") {
		if seccomp.LocalhostProfile != nil && seccomp.Type == corev1.SeccompProfileTypeLocalhost {
			b.note(field+"seccompProfile", "the profile is read from /var/lib/kubelet/seccomp on the Nomad client")
			opts = append(opts, "seccomp=/var/lib/kubelet/seccomp/"+*seccomp.LocalhostProfile)
		} else {
			opts = append(opts, "seccomp=unconfined")
		}
	}
	if nonZero(apparmor) && apparmor.Type != corev1.AppArmorProfileTypeRuntimeDefault &&
		b.unconfined(field+"appArmorProfile") {
		if apparmor.LocalhostProfile != nil && apparmor.Type == corev1.AppArmorProfileTypeLocalhost {
			opts = append(opts, "apparmor="+*apparmor.LocalhostProfile)
		} else {
			opts = append(opts, "apparmor=unconfined")
		}
	}
	if b.asksForSELinux(c) && b.unconfined(field+"seLinuxOptions") {
		for _, o := range []struct{ key, value string }{
			{"user", selinux.User}, {"role", selinux.Role}, {"type", selinux.Type}, {"level", selinux.Level},
		} {
			if o.value != "" {
				opts = append(opts, "label="+o.key+":"+o.value)
			}
		}
	}
	return opts
}

func (b *builder) unconfined(field string) bool {
	if !b.in.Node.HostAccess.Unconfined {
		b.reject(field, "only the runtime's default profile is allowed: set virtualNodes[].hostAccess.unconfined")
		return false
	}
	return true
}

// safeSysctls are Kubernetes' safe sysctls (pkg/kubelet/sysctl/safe_sysctls.go). A kubelet omits those that its kernel
// is too old for. Each kernel that we support has them all.
var safeSysctls = []string{
	"kernel.shm_rmid_forced", "net.ipv4.ip_local_port_range", "net.ipv4.tcp_syncookies", "net.ipv4.ping_group_range",
	"net.ipv4.ip_unprivileged_port_start", "net.ipv4.ip_local_reserved_ports", "net.ipv4.tcp_keepalive_time",
	"net.ipv4.tcp_fin_timeout", "net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes", "net.ipv4.tcp_rmem",
	"net.ipv4.tcp_wmem", "net.ipv4.tcp_slow_start_after_idle", "net.ipv4.tcp_notsent_lowat",
}

// sharesPID reports whether the containers join the PID namespace of the pod's sandbox.
func (b *builder) sharesPID() bool {
	return isTrue(b.pod.Spec.ShareProcessNamespace) && !b.pod.Spec.HostPID && b.ownAddress() && !b.ownKernel()
}

// namespaces configures the namespaces that the container shares with its pod or with the client.
func (b *builder) namespaces(c *container) {
	spec := &b.pod.Spec
	switch {
	case spec.HostPID:
		c.config["pid_mode"] = "host"
	case b.sharesPID() && !b.hasInputs():
		c.config["pid_mode"] = "container:" + assume.SandboxName(ownAllocation)
	}
	if spec.HostIPC {
		c.config["ipc_mode"] = "host"
	}
	if c.runtimeSpec.Namespaces = b.agentNamespaces(); c.runtimeSpec.Namespaces != "" {
		// Not host: a runtime that ignores the instruction must not leave the pod in the client's network.
		c.config["network_mode"], c.config["hostname"] = "none", b.hostname()
	} else if !b.ownAddress() {
		c.config["network_mode"] = "host"
	}
	if s := spec.SecurityContext; s != nil && len(s.Sysctls) > 0 && !b.ownKernel() {
		m := map[string]any{}
		for _, ctl := range s.Sysctls {
			m[sysctl.NormalizeName(ctl.Name)] = escapeHCL(ctl.Value)
		}
		c.config["sysctl"] = []map[string]any{m}
	}
}

func (b *builder) strictGroups() bool {
	policy := firstSet(b.pod.Spec.SecurityContext).SupplementalGroupsPolicy
	return policy != nil && *policy == corev1.SupplementalGroupsPolicyStrict
}

func (b *builder) checkPodSecurity() {
	s := b.pod.Spec.SecurityContext
	if s == nil {
		return
	}
	if b.strictGroups() && b.runtime.Driver == DriverQemu {
		b.reject("spec.securityContext.supplementalGroupsPolicy", "the guest decides the groups in a VM: remove Strict")
	}
	if asksForWindows(s.WindowsOptions) {
		b.reject("spec.securityContext.windowsOptions", "Windows containers are not supported")
	}
	for _, ctl := range s.Sysctls {
		field := "spec.securityContext.sysctls[" + ctl.Name + "]"
		name := sysctl.NormalizeName(ctl.Name)
		allowed := func(a string) bool { return sysctl.NormalizeName(a) == name }
		switch {
		case b.inVM() && b.kernelRights():
		case !slices.Contains(safeSysctls, name) && !slices.ContainsFunc(b.in.Node.HostAccess.Sysctls, allowed):
			b.reject(field, "is not allowed: add it to virtualNodes[].hostAccess.sysctls")
		case strings.HasPrefix(name, "net.") && !b.ownAddress():
			b.reject(field, "net.* cannot be set in the client's network namespace")
		}
	}
}
