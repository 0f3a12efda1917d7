// Package invalidjob tells the errors for a job that Nomad will never accept from those that pass.
package invalidjob

import (
	"errors"
	"net/http"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// Is reports whether Nomad found the job invalid. Other errors are temporary.
func Is(err error) bool {
	var r api.UnexpectedResponseError
	if !errors.As(err, &r) || !r.HasStatusCode() {
		return false
	}
	if r.StatusCode() == http.StatusBadRequest {
		return true
	}
	return r.StatusCode() == http.StatusInternalServerError && assume.InvalidJob.In(r.Body())
}
