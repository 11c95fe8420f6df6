package kafka

// Rules is comparable in the released API, which docs/api.txt does not show.
var _ map[Rules]bool
