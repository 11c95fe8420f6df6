package access

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// operationTwoPhaseCommit is that of KIP-939. No request needs it here.
const operationTwoPhaseCommit kmsg.ACLOperation = 15

// operationTexts are the operations that rules can name.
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

// OperationText returns what ParseOperation reads.
func OperationText(op kmsg.ACLOperation) string {
	if text := operationTexts[op]; text != "" {
		return text
	}
	return fmt.Sprintf("operation-%d", op)
}

// ParseOperation reads an operation as people write it, and as Kafka's tools do: describe-configs,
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
	return 0, fmt.Errorf("%.60q is no operation; there are %s", text, strings.Join(all, ", "))
}

// IsOperation reports whether a rule can name an operation.
func IsOperation(op kmsg.ACLOperation) bool { return operationTexts[op] != "" }
