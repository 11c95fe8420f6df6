package placement

import "math"

// HungDisk is the free space that plans are given for a node whose disk hangs. They assign replicas to that node only
// if no other can take them.
const HungDisk int64 = math.MinInt64
