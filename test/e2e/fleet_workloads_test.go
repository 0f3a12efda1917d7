package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/service"
)

// The scripts of the workloads of [fleet.testChaos]. They write violations to /diary/log. All machines share that
// directory, so a pod of a StatefulSet notices if a second copy starts anywhere.
const (
	webScript = `trap 'exit 0' TERM; hostname >/tmp/index.html; httpd -h /tmp; sleep 1d & wait`
	// statefulScript acknowledges a write with its own name, after it has synced the query to a file in /data. The
	// space separates it from the zeros that a power cut can leave of an unacknowledged write.
	statefulScript = `read me </proc/sys/kernel/random/uuid && echo $me >/diary/$HOSTNAME || exit
		{ while read newest </diary/$HOSTNAME && [ $newest = $me ]; do usleep 100000; done
			echo "$HOSTNAME runs twice;" >>/diary/log; } &
		mkdir -p /data /tmp/cgi-bin; ln -s /data/writes /tmp/writes
		printf '#!/bin/sh\necho " $QUERY_STRING" >>/data/writes && sync /data/writes && echo && hostname\n' \
			>/tmp/cgi-bin/write
		chmod +x /tmp/cgi-bin/write
		` + webScript
	// jobScript exits with 0 if it is interrupted, but has then not done its work.
	jobScript = `trap 'exit 0' TERM
		[ ! -e /diary/$HOSTNAME.started -o $0 != Never ] || echo "$HOSTNAME has run again;" >>/diary/log
		touch /diary/$HOSTNAME.started; sleep 8 & wait $! && touch /diary/$1.done`
)

// chaosReplicas is the number of pods of each app. db has claims. mover is a StatefulSet that can change its client.
var chaosReplicas = map[string]int32{"web": 3, "db": 2, "mover": 1, "shared": 1}

// startWorkloads starts the workloads, and a load of calls, writes and Jobs. Call verify when they have recovered.
func (c *chaos) startWorkloads() (stopLoad, verify func()) {
	t := c.t
	var mountDiary option
	c.diary, mountDiary = diary(t)
	common := func(p *corev1.Pod) {
		mountDiary(p)
		impatient(p)
		p.Spec.AutomountServiceAccountToken = nil
	}
	server := func(script string) option {
		return func(p *corev1.Pod) {
			p.Spec.Containers[0].Command[2] = script
			p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{PeriodSeconds: 2, TimeoutSeconds: 5,
				ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt(80)}}}
		}
	}
	c.deploy(t, c.ns, "web", chaosReplicas["web"], common, server(webScript))
	c.budget(t, c.ns, "web", 1)
	for _, app := range []string{"db", "mover"} {
		set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: app}, Spec: appsv1.StatefulSetSpec{
			Replicas: new(chaosReplicas[app]), PodManagementPolicy: appsv1.ParallelPodManagement,
		}}
		set.Spec.Selector, set.Spec.Template = workloadOf(app, common, server(statefulScript))
		if ct := &set.Spec.Template.Spec.Containers[0]; app == "db" {
			set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*newClaim("data", "1Mi")}
			ct.VolumeMounts = append(ct.VolumeMounts, corev1.VolumeMount{Name: "data", MountPath: "/data"})
		}
		_, err := c.kube.AppsV1().StatefulSets(c.ns).Create(t.Context(), set, metav1.CreateOptions{})
		must(t, err)
	}
	verifyShared := c.startSharedWriter(common, server(sharedScript))
	web, err := service.Create(t.Context(), c.kube, c.ns, "web")
	must(t, err)
	db, err := service.Create(t.Context(), c.kube, c.ns, "db")
	must(t, err)
	eventually(t, 90*time.Second, "the workloads have started", c.recovered)
	stopWatch := c.watchPods()

	ctx, cancel := context.WithCancel(t.Context())
	var load sync.WaitGroup
	every := func(d time.Duration, f func()) { load.Go(func() { wait.Until(f, d, ctx.Done()) }) }
	every(100*time.Millisecond, func() {
		_, err := web.Get("/")
		c.count(fmt.Sprint("calls of the Service, answered: ", err == nil))
	})
	acknowledged, writes := map[string][]string{}, 0
	every(200*time.Millisecond, func() {
		writes++
		if name, err := db.Get(fmt.Sprint("/cgi-bin/write?", writes)); err == nil && strings.HasPrefix(name, "db-") {
			acknowledged[strings.TrimSpace(name)] = append(acknowledged[strings.TrimSpace(name)], strconv.Itoa(writes))
			c.count("acknowledged writes")
		}
	})
	jobs := 0
	every(time.Second, func() {
		if c.activeJobs() < 3 {
			jobs++
			c.createJob(jobs, common)
		}
	})
	stopLoad = func() { cancel(); load.Wait() }
	return stopLoad, func() {
		stopWatch()
		verifyShared()
		for _, p := range c.pods(t, c.ns, "db") {
			stored, err := service.Get(p.Status.PodIP, "/writes")
			lines := strings.Fields(stored)
			lost := slices.DeleteFunc(acknowledged[p.Name], func(w string) bool { return slices.Contains(lines, w) })
			if len(lost) > 0 {
				t.Errorf("%s has lost the acknowledged writes %v (error: %v)", p.Name, lost, err)
			}
		}
		if log, _ := os.ReadFile(filepath.Join(c.diary, "log")); len(log) > 0 || len(acknowledged) == 0 {
			t.Errorf("%d pods have acknowledged writes, and the pods report: %s", len(acknowledged), log)
		}
	}
}

func (c *chaos) createJob(n int, common option) {
	policy := []corev1.RestartPolicy{corev1.RestartPolicyNever, corev1.RestartPolicyOnFailure}[n%2]
	job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("job-", n)}}
	job.Spec.BackoffLimit = new(int32(100))
	_, job.Spec.Template = workloadOf("job", common, restart(policy))
	job.Spec.Template.Spec.Containers[0].Command = []string{"sh", "-c", jobScript, string(policy), job.Name}
	if _, err := c.kube.BatchV1().Jobs(c.ns).Create(c.t.Context(), job, metav1.CreateOptions{}); err != nil {
		c.t.Error(err)
	}
}

// activeJobs checks and deletes the Jobs that have succeeded. It returns the number of the others.
func (c *chaos) activeJobs() (n int) {
	jobs := c.kube.BatchV1().Jobs(c.ns)
	list, err := jobs.List(c.t.Context(), metav1.ListOptions{})
	for _, job := range list.Items {
		if job.Status.Succeeded == 0 {
			n++
			continue
		}
		c.count("Jobs that succeeded")
		if _, err := os.Stat(filepath.Join(c.diary, job.Name+".done")); err != nil {
			c.t.Errorf("%s: %s has succeeded without its work", time.Now().Format(time.TimeOnly), job.Name)
			for _, p := range c.pods(c.t, c.ns, "job") {
				c.t.Logf("pod %s on %s: %s", p.Name, clientOf(&p), describe(&p))
			}
		}
		policy := metav1.DeletePropagationBackground
		err = errors.Join(err, jobs.Delete(c.t.Context(), job.Name, metav1.DeleteOptions{PropagationPolicy: &policy}))
	}
	if err != nil {
		c.t.Error(err)
	}
	return n
}

// recovered returns nil if all Jobs have succeeded, all replicas answer, and no other pod is still active.
func (c *chaos) recovered() error {
	var errs []error
	if n := c.activeJobs(); n > 0 {
		errs = append(errs, fmt.Errorf("%d Jobs are active", n))
	}
	available := map[string]int32{}
	for _, p := range c.pods(c.t, c.ns, "") {
		switch {
		case ready(&p) && !terminating(&p) && p.Labels["app"] != "job":
			name, err := service.Get(p.Status.PodIP, "/")
			if name != p.Name+"\n" {
				errs = append(errs, fmt.Errorf("pod %s is ready, but answers %q (error: %v)", p.Name, name, err))
			}
			available[p.Labels["app"]]++
		case p.Status.Phase != corev1.PodFailed || terminating(&p):
			errs = append(errs, fmt.Errorf("pod %s on %s: %s", p.Name, clientOf(&p), describe(&p)))
		}
	}
	for app, want := range chaosReplicas {
		if available[app] != want {
			errs = append(errs, fmt.Errorf("%s has %d of %d pods", app, available[app], want))
		}
	}
	return errors.Join(errs...)
}

// watchPods counts why pods end, and checks that no drain breaks the budget of web before its deadline.
func (c *chaos) watchPods() (stop func()) {
	// The Eviction API learns a moment later that a pod has failed, so such a pod still counts as available.
	const budgetLag = 3 * time.Second
	availableUntil, ended := map[types.UID]time.Time{}, map[types.UID]bool{}
	changed := func(p *corev1.Pod) {
		now, web := time.Now(), p.Labels["app"] == "web"
		reason := conditionOf(p, corev1.DisruptionTarget).Reason
		if p.Status.Reason != "" && reason != "EvictionByEvictionAPI" {
			reason = p.Status.Reason
		}
		if reason == "" && p.Status.Phase == corev1.PodFailed {
			reason = "the exit code"
		}
		switch {
		case ended[p.UID]:
		case terminating(p) && reason != "" || p.Status.Phase == corev1.PodFailed:
			ended[p.UID] = true
			c.count("pods that ended: " + reason)
			c.t.Logf("%s: pod %s on %s ends: %s", now.Format(time.TimeOnly), p.Name, clientOf(p), reason)
			c.mu.Lock()
			early := now.Before(c.deadlines[clientOf(p)])
			c.mu.Unlock()
			if !early || reason != "EvictionByEvictionAPI" && reason != "NomadClientDrained" {
				break
			}
			was, others := availableUntil[p.UID].After(now), 0
			delete(availableUntil, p.UID)
			for _, until := range availableUntil {
				if until.After(now) {
					others++
				}
			}
			if was && others < 2 {
				c.t.Errorf("a drain has ended pod %s before its deadline (%s), and left %d of 3 pods", p.Name, reason, others)
			}
		}
		if web && ready(p) && !terminating(p) {
			availableUntil[p.UID] = now.Add(24 * time.Hour)
		} else if availableUntil[p.UID].After(now.Add(budgetLag)) {
			availableUntil[p.UID] = now.Add(budgetLag)
		}
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	factory := informers.NewSharedInformerFactoryWithOptions(c.kube, 0, informers.WithNamespace(c.ns))
	_, err := factory.Core().V1().Pods().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(p any) { changed(p.(*corev1.Pod)) },
		UpdateFunc: func(_, p any) { changed(p.(*corev1.Pod)) },
	})
	must(c.t, err)
	factory.Start(ctx.Done())
	stop = func() { cancel(); factory.Shutdown() }
	c.t.Cleanup(stop)
	return stop
}
