package damage

import (
	"flag"
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

var (
	casesFlag  = flag.String("leat.cases", "", "run the cases whose names match this `regexp`")
	sampleFlag = flag.Int("leat.sample", 0, "run only this many of the cases of each topology")
	imagesFlag = flag.String("leat.images", "", "keep the images in this `directory`, and use those that it has")
	logsFlag   = flag.Bool("leat.logs", false, "print what the Logs, the host and the owner do")
)

func TestMain(m *testing.M) { testenv.Main(m) }
