package share

import (
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/store"
)

// exportPageBytes is the size of a page. As JSON, it fits in the smallest frame of a cluster.
const exportPageBytes = 2 << 20

// Export serves a request from a store. ids are the partitions of req.Pin, in order. Their replicas must
// reflect all acknowledged writes.
func Export(s *store.Store, req sharetype.ExportRequest, ids []base.PartitionID) (resp sharetype.ExportResponse, err error) {
	if len(slices.Compact(slices.Sorted(slices.Values(ids)))) < len(ids) { // the response could have any size
		return resp, errors.New("request names a partition twice")
	}
	switch err = s.UnpinShares(req.Release); {
	case err != nil:
	case req.Read != "":
		resp.Page, err = s.ReadShares(req.Read, req.From, exportPageBytes)
	case len(ids) > 0:
		resp.Snapshot, resp.Shares, err = s.PinShares(ids)
	}
	resp.Enabled = s.HasShares()
	return resp, err
}
