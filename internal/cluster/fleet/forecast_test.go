package fleet

import "testing"

func TestClientWithoutReportDoesNotGetAllPods(t *testing.T) {
	f := newImageFleet()
	delete(f.images, "c1")
	if got := f.choose(3, podWith("missing", "0", ""), false); got != "c0 c1 c2" {
		t.Errorf("pods with an image that nobody has go to %s", got)
	}
}

func TestAskedClientBeatsOneWithoutReport(t *testing.T) {
	f, pod := newImageFleet(), podWith("missing", "0", "")
	delete(f.images, "c1")
	if asked, got := f.choose(1, pod, true), f.choose(1, pod, false); got != asked {
		t.Errorf("%s pulls the image, but the pod goes to %s", asked, got)
	}
}

// Each large pod passes Nomad's dry run, and none of them has to burst.
func TestWaitingPodsDoNotBlockAnotherNamespace(t *testing.T) {
	f, large, small := newImageFleet(), podWith("app", "2Gi", ""), podWith("missing", "64Mi", "")
	large.Namespace, small.Namespace = "a", "b"
	if f.choose(3, large, true); f.choose(1, small, true) == "-" {
		t.Error("no client pulls for the pod, although all are empty")
	}
}
