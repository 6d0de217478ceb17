/** Paging through a list whose API has only a cursor to the next page. */
import type { VNode } from 'preact'
import { useRef } from 'preact/hooks'

interface PagerProps<Start> {
  /** Where each page after the first begins, up to the current page. */
  readonly starts: readonly Start[]
  /** Undefined on the last page, and while a page loads. */
  readonly next: Start | undefined
  readonly onChange: (starts: readonly Start[]) => void
}

export function Pager<Start>({ starts, next, onChange }: PagerProps<Start>): VNode | null {
  // The buttons stay while the first page loads again, so that they keep the focus.
  const hasPages = useRef(false)
  hasPages.current ||= next !== undefined
  if (!hasPages.current) return null
  const isFirst = starts.length === 0
  return (
    <div class="toolbar pager">
      <span class="muted" role="status">
        Page {starts.length + 1}
      </span>
      <button aria-disabled={isFirst} onClick={() => isFirst || onChange(starts.slice(0, -1))}>
        Previous
      </button>
      <button aria-disabled={next === undefined} onClick={() => next && onChange([...starts, next])}>
        Next
      </button>
    </div>
  )
}
