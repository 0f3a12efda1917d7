// Package vmspec names the files that the agent on a Nomad client uses to control a VM. The files are in the directory
// of the VM's task, where qemu runs. The job of the VM passes their names to qemu.
package vmspec

// Sockets of qemu. The names are short, because Linux limits a socket's path to 107 characters. Each socket accepts one
// connection at a time.
const (
	// DriverMonitor receives the shutdown requests of Nomad's qemu driver. qemu creates this socket, and the agent
	// replaces it with its own. The driver chooses the name (drivers/qemu/driver.go).
	DriverMonitor = "qm.sock"
	// GuestAgent is the socket of the guest agent. Nomad's qemu driver chooses the name.
	GuestAgent = "qa.sock"
	// Start is the socket for the start signal. qemu does not boot the guest until nomad-kubelet's agent connects to
	// this socket.
	Start = "go.sock"
	// Monitor is the socket on which the agent sends text commands to qemu's human monitor (HMP).
	Monitor = "mon.sock"
	// QMPMonitor is the socket for QMP, qemu's JSON control protocol. If the container's program fails in the VM, the
	// agent uses this socket to make qemu exit with an error.
	QMPMonitor = "end.sock"
	// Console is the serial console of the guest.
	Console = "con.sock"
	// ExitPort is the serial port on which the guest reports how its command ended.
	ExitPort = "exit.sock"
)

// Tap is the name of the tap device that connects a guest to the pod's network.
const Tap = "vmtap0"

// Paths of a VM's files, relative to the directory of its Nomad task.
const (
	// Exit is the file in which qemu stores what the guest writes to ExitPort. The first line is the exit code of the
	// guest's command. The rest is the termination message.
	Exit = "local/.k8s/exit"
	// Image is a link to the disk image that the agent has downloaded.
	Image = "local/image"
	// PodDisk is a tar archive with the pod's command, environment, volume files and mount script. qemu attaches the
	// archive as a raw disk, and the guest unpacks it.
	PodDisk = "local/pod.tar"
	// SeedDisk is the disk for cloud-init.
	SeedDisk = "local/seed.iso"
)
