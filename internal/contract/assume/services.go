package assume

import (
	"crypto/md5"
	"encoding/binary"
	"fmt"
	"time"
)

// RegistrationID returns the ID in Nomad's registry for a service block. task is empty for a block of the group.
func RegistrationID(allocation, group, task, service, port string) string {
	if task == "" {
		task = "group-" + group
	}
	return "_nomad-task-" + allocation + "-" + task + "-" + service + "-" + port
}

// CheckSettings has the fields of a job's check that identify it on the client. Of the checks of a group in which they
// are equal, Nomad runs only one, even if their services differ.
type CheckSettings struct {
	TaskName, Name, Type, PortLabel, OnUpdate, AddressMode string
	Interval, Timeout                                      time.Duration
	Protocol, Path, Method                                 string
}

// CheckID returns the ID of a check's result.
func CheckID(allocation, group string, c CheckSettings) string {
	text := []byte(allocation + group + c.TaskName + c.Name + c.Type + c.PortLabel + c.OnUpdate + c.AddressMode)
	text = binary.LittleEndian.AppendUint64(text, uint64(c.Interval))
	text = binary.LittleEndian.AppendUint64(text, uint64(c.Timeout))
	return fmt.Sprintf("%x", md5.Sum(append(text, c.Protocol+c.Path+c.Method...)))
}
