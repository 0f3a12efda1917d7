package vmupload

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
)

func TestUpload(t *testing.T) {
	for _, c := range []struct {
		name         string
		size         int64
		result       error
		sender, read string
	}{
		{name: "whole", size: 4, read: "disk"},
		{name: "refused", size: 4, result: errors.New("too\nlarge"), sender: "too large", read: "disk"},
		{name: "a file that has shrunk", size: 9, sender: "only 4 of 9 bytes", read: ErrCut.Error()},
	} {
		t.Run(c.name, func(t *testing.T) {
			user, agent := net.Pipe()
			read := make(chan string)
			go func() {
				file, _, err := Accept(agent, "id")
				var data []byte
				if err == nil {
					data, err = io.ReadAll(file)
				}
				if Answer(agent, c.result); err != nil {
					data = []byte(err.Error())
				}
				read <- string(data)
			}()
			err := Send(user, "id", strings.NewReader("disk"), c.size)
			user.Close()
			if got := <-read; got != c.read || (err == nil) != (c.sender == "") || err != nil && !strings.Contains(err.Error(), c.sender) {
				t.Errorf("the agent has read %q, and the user has got %v", got, err)
			}
		})
	}
}
