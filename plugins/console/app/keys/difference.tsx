/** Shows the difference between two values. */
import type { VNode } from 'preact'
import { useMemo } from 'preact/hooks'
import { diffOf } from './diff.ts'

const TAGS = { same: 'span', removed: 'del', added: 'ins', gap: 'em' } as const

export function Difference({ before, after }: { readonly before: unknown; readonly after: unknown }): VNode {
  return useMemo(() => {
    const lines = diffOf(before, after)
    if (lines.length === 0) return <p class="muted">The value is the same.</p>
    return (
      <pre class="diff" role="group" aria-label="Difference" tabIndex={0}>
        {lines.map(({ kind, text }) => {
          const Tag = TAGS[kind]
          return <Tag>{text}</Tag>
        })}
      </pre>
    )
  }, [before, after])
}
