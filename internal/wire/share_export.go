package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// shareExportTag is a leat-specific tagged field of DescribeShareGroupOffsets, which other implementations
// skip. A backup reads queue state through it. In a request without groups it holds a sharetype.ExportRequest,
// and in the response a sharetype.ExportResponse, both as JSON. An error is reported as that of one group,
// without the field.
const shareExportTag = 1<<20 + 16

// SetShareExport adds a backup's message to the tagged fields of a request or response.
func SetShareExport(tags *kmsg.Tags, message []byte) { tags.Set(shareExportTag, message) }

// ShareExport returns the message that SetShareExport has added.
func ShareExport(tags *kmsg.Tags) (message []byte, ok bool) { return unknownTag(tags, shareExportTag) }
