package damage

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/leatlog/leat"
)

// errNeedsBackup ends a case in which the only copy of the data is beyond salvage, and leat has said so.
var errNeedsBackup = errors.New("the owner restores a backup")

// react does what the manual asks of an owner after a call has failed. A cluster with other replicas needs the owner only for a
// node that cannot open its directory.
func (r *run) react() error {
	for i, n := range r.victims {
		_, down := n.log()
		failed, cannotOpen := errors.AsType[openError](down)
		var err error
		switch {
		case cannotOpen && !errors.Is(failed, leat.ErrCorrupt):
			err = violated("Open fails without ErrCorrupt", "%v", failed)
		case cannotOpen && r.price() == deleteFile && r.Fault != missing:
			r.tell(n, "deleting the file")
			n.stop()
			err = n.disk.FS().Remove(r.Targets[i].Path)
			n.start()
		case cannotOpen && r.price() >= deleteFile && r.host.replicas <= 1:
			err = errNeedsBackup
		case cannotOpen && r.price() >= deleteFile && !r.SafetyOnly:
			r.tell(n, "replacing the disk")
			n.stop()
			n.disk.Wipe()
			n.join = true
			n.start()
		case r.host.replicas > 1:
		case r.host.replicas == 0 && !cannotOpen && !r.reopened:
			r.tell(n, "reopening")
			r.reopened = true
			n.stop()
			r.host.start()
		case cannotOpen || r.host.replicas == 0 || r.hasWaited():
			err = r.salvage(n, cannotOpen && strings.Contains(failed.Error(), "leat salvage"), cannotOpen)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// price returns what the damage may cost without another replica.
func (r *run) price() price {
	switch {
	case r.Price != freeAlone:
		return r.Price
	case r.host.replicas == 0:
		return free
	}
	return loss
}

// salvage stops a node, asks what is lost, and accepts that if it is unavoidable. asked is set if the error of Open says to.
func (r *run) salvage(n *node, asked, cannotOpen bool) error {
	n.stop()
	defer n.start()
	before, err := snapshot(n.disk)
	if err != nil {
		return err
	}
	plan, err := leat.Salvage(context.Background(), n.config(), leat.SalvageConfig{})
	r.tell(n, fmt.Sprintf("the plan is %+v", plan))
	if errors.Is(err, leat.ErrCorrupt) && strings.Contains(err.Error(), "start this node") && !cannotOpen {
		return nil // the start gets the metadata from the other nodes, and the next failure repeats the salvage
	}
	if err != nil {
		return violated("Salvage cannot report", "%v", err)
	}
	after, err := snapshot(n.disk)
	if err != nil {
		return err
	}
	isLock := func(f file) bool { return strings.HasSuffix(f.Path, "/LOCK") }
	if !reflect.DeepEqual(slices.DeleteFunc(before, isLock), slices.DeleteFunc(after, isLock)) {
		return violated("Salvage changes the directory without Execute", "%d files before, %d after", len(before), len(after))
	}
	onlyReplica := slices.ContainsFunc(plan.Replicas, func(lost leat.LostReplica) bool { return lost.Only })
	if len(plan.Records)+len(plan.Groups)+len(plan.Queues) == 0 && !onlyReplica {
		if !asked {
			return nil // Open has to do the rest
		}
	} else if p := r.price(); p != loss && p != holes {
		return violated("Salvage reports an avoidable loss", "%+v", plan)
	}
	return r.execute(n, plan)
}

func (r *run) execute(n *node, plan leat.SalvageReport) error {
	var done leat.SalvageReport
	var err error
	call := func() { done, err = leat.Salvage(context.Background(), n.config(), leat.SalvageConfig{Execute: true}) }
	if crashed := n.crash.during(n, func() {}, call); crashed {
		// The owner repeats the command. The first attempt may have done all of the work, or none.
		call()
		if err := r.model.accept(done); err != nil {
			return err
		}
	} else if err == nil && !reflect.DeepEqual(done, plan) {
		return violated("Salvage does not do what it has reported", "%+v instead of %+v", done, plan)
	}
	if err != nil {
		return violated("Salvage fails", "%v", err)
	}
	r.salvaged = true
	return r.model.accept(plan)
}

func (r *run) tell(n *node, action string) { r.host.logger.Info("owner: "+action, "node", n.id) }
