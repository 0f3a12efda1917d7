package volumeops

import (
	"context"
	"regexp"
	"slices"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A consumer is a pod, or what a workload would make one from. A suspended VM has no pod, but needs its claims
// together.
type consumer struct {
	name   string
	spec   *corev1.PodSpec
	claims []string
}

// consumers are those of one namespace.
type consumers struct {
	plain []consumer
	sets  []appsv1.StatefulSet
}

// claimsOf leaves out the ephemeral claims, which end with their pod.
func claimsOf(spec *corev1.PodSpec) (names []string) {
	for _, v := range spec.Volumes {
		if v.PersistentVolumeClaim != nil {
			names = append(names, v.PersistentVolumeClaim.ClaimName)
		}
	}
	return names
}

func (s *Service) consumers(ctx context.Context, namespace string) (*consumers, error) {
	var (
		pods        *corev1.PodList
		sets        *appsv1.StatefulSetList
		deployments *appsv1.DeploymentList
		cronJobs    *batchv1.CronJobList
		g           errgroup.Group
		all         metav1.ListOptions
	)
	g.Go(func() (err error) { pods, err = s.Kube.CoreV1().Pods(namespace).List(ctx, all); return err })
	g.Go(func() (err error) { sets, err = s.Kube.AppsV1().StatefulSets(namespace).List(ctx, all); return err })
	g.Go(func() (err error) {
		deployments, err = s.Kube.AppsV1().Deployments(namespace).List(ctx, all)
		return err
	})
	g.Go(func() (err error) { cronJobs, err = s.Kube.BatchV1().CronJobs(namespace).List(ctx, all); return err })
	if err := g.Wait(); err != nil {
		return nil, err
	}
	c := &consumers{sets: sets.Items}
	add := func(name string, spec corev1.PodSpec) {
		if claims := claimsOf(&spec); claims != nil {
			c.plain = append(c.plain, consumer{name, &spec, claims})
		}
	}
	for _, pod := range pods.Items {
		if pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
			add("pod "+pod.Name, pod.Spec)
		}
	}
	for _, d := range deployments.Items {
		add("Deployment "+d.Name, d.Spec.Template.Spec)
	}
	for _, j := range cronJobs.Items {
		add("CronJob "+j.Name, j.Spec.JobTemplate.Spec.Template.Spec)
	}
	return c, nil
}

var ordinal = regexp.MustCompile(`-\d+$`)

// replicas returns the pods of the StatefulSets, as far as they have one of the claims.
func (c *consumers) replicas(claims []string) (list []consumer) {
	for i := range c.sets {
		set := &c.sets[i]
		spec := &set.Spec.Template.Spec
		list = append(list, consumer{"StatefulSet " + set.Name, spec, claimsOf(spec)})
		for _, claim := range claims {
			var own []string
			for _, t := range set.Spec.VolumeClaimTemplates {
				own = append(own, t.Name+"-"+set.Name+ordinal.FindString(claim))
			}
			if slices.Contains(own, claim) {
				list = append(list, consumer{"StatefulSet " + set.Name, spec, append(own, claimsOf(spec)...)})
			}
		}
	}
	return list
}

// together returns the claims that must be on one client with the first ones, and their consumers. Only the local
// claims tie consumers to each other.
func (c *consumers) together(first, local []string) (claims []string, users []consumer) {
	rest := slices.Concat(c.plain, c.replicas(slices.Concat(first, local)))
	claims = slices.Clone(first)
	for i := 0; i < len(claims); i++ {
		rest = slices.DeleteFunc(rest, func(user consumer) bool {
			if !slices.Contains(user.claims, claims[i]) {
				return false
			}
			for _, name := range user.claims {
				if slices.Contains(local, name) && !slices.Contains(claims, name) {
					claims = append(claims, name)
				}
			}
			users = append(users, user)
			return true
		})
	}
	return claims, users
}
