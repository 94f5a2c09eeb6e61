package mempool

import "container/heap"

// heapItem is an element of an [indexedHeap].
type heapItem[T any] interface {
	before(other T) bool
	setHeapIndex(i int)
}

// indexedHeap is a min-heap whose elements know their index, so that they can be moved or removed.
type indexedHeap[T heapItem[T]] []T

var _ heap.Interface = (*indexedHeap[*entry])(nil)

func (h indexedHeap[T]) Len() int { return len(h) }

func (h indexedHeap[T]) Less(i, j int) bool { return h[i].before(h[j]) }

func (h indexedHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].setHeapIndex(i)
	h[j].setHeapIndex(j)
}

// Push appends an element; only package heap calls it.
func (h *indexedHeap[T]) Push(x any) {
	item := x.(T)
	item.setHeapIndex(len(*h))
	*h = append(*h, item)
}

// Pop removes the last element; only package heap calls it.
func (h *indexedHeap[T]) Pop() any {
	last := len(*h) - 1
	item := (*h)[last]
	clear((*h)[last:])
	*h = (*h)[:last]
	return item
}
