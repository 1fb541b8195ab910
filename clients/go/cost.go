package disque

import (
	"fmt"
	"math"
	"reflect"
)

// Cost is what each delivery of a job uses of a cost-rate, such as its tokens. The default is 1.
// It replaces an earlier [CostFunc].
func Cost(cost int) Option {
	return Option{"Cost", forJobs, checkCost(cost), func(s *settings) { s.cost, s.costFunc = &cost, nil }}
}

// CostFunc gives each job of a task the [Cost] that the function computes from its data, when it is enqueued.
// It replaces an earlier Cost.
func CostFunc[Data any](cost func(Data) int) Option {
	err := require(cost != nil, "the function is nil")
	return Option{"CostFunc", forJobs, err, func(s *settings) { s.cost, s.costFunc = nil, cost }}
}

func checkCost(cost int) error {
	return require(cost >= 0 && int64(cost) <= math.MaxUint32, "%d is not between 0 and %d", cost, uint32(math.MaxUint32))
}

// applyCostFunc gives the jobs with this data their costs.
func applyCostFunc[Data any](jobs *settings, data ...Data) error {
	if jobs.costFunc == nil {
		return nil
	}
	costOf, fits := jobs.costFunc.(func(Data) int)
	if !fits {
		return fmt.Errorf("disque: CostFunc: the task needs a func(%v) int, not a %T", reflect.TypeFor[Data](), jobs.costFunc)
	}
	var costs []int
	for _, each := range data {
		cost := costOf(each)
		if err := checkCost(cost); err != nil {
			return fmt.Errorf("disque: the result of CostFunc: %w", err)
		}
		costs = append(costs, cost)
	}
	if len(costs) == 1 {
		jobs.cost = &costs[0]
	} else {
		jobs.costs = costs
	}
	return nil
}

// costAt returns the cost of one job of a batch.
func (s *settings) costAt(index int) int {
	switch {
	case s.costs != nil:
		return s.costs[index]
	case s.cost != nil:
		return *s.cost
	}
	return 1
}

func (s *settings) appendCosts(words []any) []any {
	if s.cost != nil {
		return append(words, "COST", *s.cost)
	}
	if s.costs != nil {
		words = append(words, "COSTS", len(s.costs))
	}
	for _, cost := range s.costs {
		words = append(words, cost)
	}
	return words
}
