package volumeops

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// annUnreported is the annotation of a volume that has moved to a client of our choice, until a command has told its
// user. Without it, the repetition of an interrupted command would move the volume again.
const annUnreported = translate.Domain + "/move-unreported"

// anywhere reports whether the request wants any other client.
func (c *session) anywhere() bool { return c.To == "" && c.From == "" }

func (c *session) forgetReported() {
	for _, name := range c.reported {
		if c.Apply {
			_ = c.annotate(name, "", map[string]any{annUnreported: nil}) // or the next command reports it again
		}
	}
}

func (c *session) move(ctx context.Context) (r volumeapi.Result, err error) {
	unfinished := c.awaitEarlier(ctx)
	p, err := c.newPlanner(ctx)
	if err != nil {
		return r, err
	}
	steps, err := p.plan(ctx)
	if err != nil || len(steps) == 0 {
		return r, errors.Join(err, unfinished)
	}
	var problems []error
	for _, st := range steps {
		shown := &volumeapi.Step{To: st.to.Name}
		for _, v := range st.volumes {
			shown.Claims = append(shown.Claims, c.describe(v))
		}
		if st.problem != nil {
			shown.Problem, problems = st.problem.Error(), append(problems, st.problem)
		}
		c.tell(volumeapi.Message{Step: shown})
	}
	if len(problems) > 0 {
		return r, fmt.Errorf("nothing was moved: %w", problems[0])
	}
	for i := 0; c.Apply && err == nil && i < len(steps); i++ {
		err = c.apply(ctx, steps[i])
	}
	return r, err
}

// awaitEarlier gives the moves of interrupted commands some time to end.
func (c *session) awaitEarlier(ctx context.Context) (err error) {
	from, _ := c.findClient(c.From) // the plan reports the error
	c.mu.Lock()
	moves := slices.Clone(c.moves)
	c.mu.Unlock()
	for _, m := range moves {
		if (c.Namespace == "" || c.Namespace == m.Namespace) && slices.ContainsFunc(m.Parts, func(p part) bool {
			return p.From == from.ID || slices.Contains(c.Claims, p.Claim)
		}) {
			c.note("Waiting: an earlier move to %s has not ended.", c.clientName(m.To))
			if !closedWithin(ctx, patience, m.ended) {
				err = c.unfinished(m)
			}
		}
	}
	return err
}

func (s *Service) unfinished(m *move) error {
	err := fmt.Errorf("the move to %s has not ended, and continues without this command", s.clientName(m.To))
	if problem := s.problemOf(m); problem != nil {
		return fmt.Errorf("%w: %w", err, problem)
	}
	return err
}

func (c *session) apply(ctx context.Context, st *step) error {
	release, err := c.Scaler.Protect(ctx, st.to.ID)
	if err != nil {
		return fmt.Errorf("client %s: %w", st.to.Name, err)
	}
	defer release()
	m := newMove(st, c.pools(st.to), c.anywhere())
	begun, err := c.copyAll(ctx, st, m)
	if !begun {
		return err
	}
	if err := c.awaitEnd(ctx, m, err); err != nil {
		return err
	}
	for _, v := range st.volumes {
		from := c.clientName(v.client())
		c.note("Moved %s to %s. %s erases the old copy.", v.key(), st.to.Name, from)
		c.Recorder.Eventf(v.claim, corev1.EventTypeNormal, "VolumeMoved", "%s has moved the volume from %s to %s",
			c.user.Name(), from, st.to.Name)
		if m.Unreported {
			c.reported = append(c.reported, v.pv.Name)
		}
	}
	return nil
}

// awaitEnd ends a move, and returns nil if it has succeeded. err is the result of its first steps.
func (c *session) awaitEnd(ctx context.Context, m *move, err error) error {
	go c.end(m)
	// An agent can need long to discard a large, unfinished copy.
	for !closedWithin(ctx, patience, m.ended) {
		if ctx.Err() != nil || c.problemOf(m) != nil {
			return errors.Join(err, c.unfinished(m))
		}
	}
	if m.lost != nil {
		return errors.Join(err, m.lost)
	} else if !m.succeeded {
		return errors.Join(err, errors.New("the claims of this step are whole where they were: run the same command again"))
	}
	return nil
}

// copyAll takes a move up to its decision. If begun is true, the caller must end the move.
func (c *session) copyAll(ctx context.Context, st *step, m *move) (begun bool, err error) {
	for _, v := range st.volumes {
		end, err := c.begin(v.key(), moved, false)
		if err != nil {
			return false, err
		}
		defer end() // from then on, the annotation holds the pods back
		now, err := c.volume(ctx, v.key())
		if err != nil {
			return false, err
		}
		if now.pv.UID != v.pv.UID || checkLasting(now) != nil || c.isMoving(now.pv) {
			return false, fmt.Errorf("claim %s is being moved, or has changed since the plan: try again", v.key())
		}
		if _, err := c.examine(ctx, m.To, v, volumeapi.Drop); err != nil {
			return false, err
		}
	}
	if err := c.hold(ctx, m, st.volumes); err != nil {
		return true, err
	}
	for _, v := range st.volumes {
		if err := c.copyOne(ctx, v, m); err != nil {
			return true, fmt.Errorf("copy claim %s: %w", v.key(), err)
		}
	}
	_, err = c.decide(m, committed)
	return true, err
}

// hold begins a move, and returns when no pod uses its volumes. The caller must end the move.
func (c *session) hold(ctx context.Context, m *move, volumes []*volume) error {
	if err := c.record(m); err != nil {
		return err
	}
	for _, v := range volumes {
		if err := c.annotate(v.pv.Name, v.pv.UID, map[string]any{localpv.Moving: m.ID}); err != nil {
			return err
		}
	}
	return c.evictUsers(ctx, volumes)
}

func (c *session) copyOne(ctx context.Context, v *volume, m *move) error {
	if v.found.Size > 0 { // it can have grown since its pods have ended
		if c.inspect(ctx, v); v.problem != nil {
			return v.problem
		}
	}
	c.note("Copying and verifying %s.", v.key())
	meter, end := c.measure(v)
	defer end()
	sent, err := c.copy(ctx, v, m.To, volumeapi.Order{Volume: v.handle(), Size: v.found.Size, Move: m.ID}, meter)
	switch {
	case err != nil || sent.Omitted == "":
	case c.Force:
		c.note("Warning: left out %s.", sent.Omitted)
	default:
		err = fmt.Errorf("the copy would lack %s: add --force to do without", sent.Omitted)
	}
	return err
}
