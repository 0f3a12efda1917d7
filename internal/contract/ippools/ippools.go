// Package ippools reads Calico's IPPools, for nomad-setup and for netbridge's doctor.
package ippools

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// apis can have the pools. An installation has one of them as CRDs, or the first as a view of the second, which also
// validates new pools.
var apis = []string{"projectcalico.org/v3", "crd.projectcalico.org/v1"}

// Pools are the IPPools of a cluster.
type Pools struct {
	// API is the apiVersion for a new pool. It is empty if no API serves pools.
	API   string
	CIDRs []netip.Prefix
}

// Read returns the pools of both APIs, including the disabled ones. The failure of one counts only if the other has no
// pools. API can be set even then.
func Read(ctx context.Context, kube kubernetes.Interface) (all Pools, failed error) {
	for _, api := range apis {
		served, cidrs, err := read(ctx, kube, api)
		if served && (all.API == "" || len(all.CIDRs) == 0 && len(cidrs) > 0) {
			all.API = api
		}
		all.CIDRs, failed = append(all.CIDRs, cidrs...), cmp.Or(failed, err)
	}
	if len(all.CIDRs) > 0 {
		return all, nil
	}
	return all, failed
}

// read begins with discovery, because a list without the permission fails in the same way with and without the API.
func read(ctx context.Context, kube kubernetes.Interface, api string) (served bool, cidrs []netip.Prefix, err error) {
	var answer struct {
		Resources []metav1.APIResource
		Items     []struct{ Spec struct{ CIDR string } }
	}
	get := func(path string) error {
		result := kube.Discovery().RESTClient().Get().AbsPath(path).SetHeader("Accept", "application/json").Do(ctx)
		err := result.Error()
		if err == nil {
			data, _ := result.Raw() // it has the same error
			err = json.Unmarshal(data, &answer)
		}
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("get %s: %w", path, err)
		}
		return nil
	}
	err = get("/apis/" + api)
	if !slices.ContainsFunc(answer.Resources, func(r metav1.APIResource) bool { return r.Name == "ippools" }) {
		return false, nil, err
	}
	err = get("/apis/" + api + "/ippools")
	for _, pool := range answer.Items {
		if cidr, err := netip.ParsePrefix(pool.Spec.CIDR); err == nil {
			cidrs = append(cidrs, cidr.Masked())
		}
	}
	return true, cidrs, err
}
