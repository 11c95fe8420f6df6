package access

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// operationTwoPhaseCommit is the operation added by KIP-939. No supported request requires it.
const operationTwoPhaseCommit kmsg.ACLOperation = 15

// operationTexts names the operations that ACLs can refer to.
var operationTexts = map[kmsg.ACLOperation]string{
	kmsg.ACLOperationAll:             "all",
	kmsg.ACLOperationRead:            "read",
	kmsg.ACLOperationWrite:           "write",
	kmsg.ACLOperationCreate:          "create",
	kmsg.ACLOperationDelete:          "delete",
	kmsg.ACLOperationAlter:           "alter",
	kmsg.ACLOperationDescribe:        "describe",
	kmsg.ACLOperationClusterAction:   "cluster-action",
	kmsg.ACLOperationDescribeConfigs: "describe-configs",
	kmsg.ACLOperationAlterConfigs:    "alter-configs",
	kmsg.ACLOperationIdempotentWrite: "idempotent-write",
	kmsg.ACLOperationCreateTokens:    "create-tokens",
	kmsg.ACLOperationDescribeTokens:  "describe-tokens",
	operationTwoPhaseCommit:          "two-phase-commit",
}

// OperationText formats an operation for ParseOperation.
func OperationText(op kmsg.ACLOperation) string {
	if text := operationTexts[op]; text != "" {
		return text
	}
	return fmt.Sprintf("operation-%d", op)
}

// ParseOperation parses an operation in leat's spelling or that of Kafka's tools: describe-configs,
// DescribeConfigs or DESCRIBE_CONFIGS.
func ParseOperation(text string) (kmsg.ACLOperation, error) {
	bare := strings.NewReplacer("-", "", "_", "", ".", "")
	var all []string
	for op := kmsg.ACLOperationAll; operationTexts[op] != ""; op++ {
		if strings.EqualFold(bare.Replace(strings.TrimSpace(text)), bare.Replace(operationTexts[op])) {
			return op, nil
		}
		all = append(all, operationTexts[op])
	}
	return 0, fmt.Errorf("unknown operation %.60q; valid operations are %s", text, strings.Join(all, ", "))
}

// IsOperation reports whether an ACL can refer to op.
func IsOperation(op kmsg.ACLOperation) bool { return operationTexts[op] != "" }
