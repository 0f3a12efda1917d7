package podruntime

import (
	"errors"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// setGroups gives a container's process the groups that containerd would: its primary group, those of the pod, and
// those that the image has for its user. Docker omits the last ones if the primary group is given.
func setGroups(process object, want *runtimespec.Container, image string) error {
	user := object{}
	var uid, gid int64
	var groups []int64
	if err := errors.Join(
		process.get("user", &user), user.get("uid", &uid), user.get("gid", &gid), user.get("additionalGids", &groups),
	); err != nil {
		return err
	}
	if want.Group != nil {
		// Docker has copied the image's primary group to the additional groups.
		groups = slices.DeleteFunc(groups, func(g int64) bool { return g == gid })
		gid = *want.Group
	}
	if groups = append(groups, imageGroups(image, uid)...); want.StrictGroups {
		groups = nil
	}
	groups = slices.Concat(groups, []int64{gid}, want.OtherGroups)
	slices.Sort(groups)
	return errors.Join(user.set("gid", gid), user.set("additionalGids", slices.Compact(groups)), process.set("user", user))
}

// imageGroups returns the groups that list a user as a member, except one with the user's own name.
func imageGroups(image string, uid int64) (groups []int64) {
	for user := range accounts(image, "/etc/passwd") {
		if user.id != uid {
			continue
		}
		for group := range accounts(image, "/etc/group") {
			if group.name != user.name && strings.Contains(","+group.members+",", ","+user.name+",") {
				groups = append(groups, group.id)
			}
		}
		break
	}
	return groups
}

// account is a line of /etc/passwd or /etc/group. Only a group has members.
type account struct {
	name, members string
	id            int64
}

// accounts returns the valid lines of a file in an image.
func accounts(image, file string) iter.Seq[account] {
	text, _ := readBelow(image, file) // an image does not need the file
	return func(yield func(account) bool) {
		for line := range strings.Lines(text) {
			f := strings.SplitN(strings.TrimSpace(line), ":", 5)
			if len(f) < 4 || f[0] == "" || f[0][0] == '#' {
				continue
			}
			if id, err := strconv.ParseUint(f[2], 10, 31); err == nil && !yield(account{f[0], f[3], int64(id)}) {
				return
			}
		}
	}
}

// inheritGroups gives a command the groups with which its container has started, unless it has another user.
func (c *call) inheritGroups(process object) error {
	spec, err := c.ownSpec()
	if err != nil {
		return err
	}
	main := object{}
	var first, own struct{ UID int64 }
	err = errors.Join(spec.get("process", &main), main.get("user", &first), process.get("user", &own))
	if err == nil && first == own {
		process["user"] = main["user"]
	}
	return err
}
