/** The frame of a view that needs the permission `admin`. */
import type { ComponentChildren, VNode } from 'preact'
import { Show } from './components.tsx'
import { useLoad } from './hooks.ts'
import { useStatus } from './status.ts'
import { isAdmin } from './token-names.ts'

interface AdminsOnlyProps {
  /** Completes "Loading …" and "… can see …". */
  readonly what: string
  readonly children: ComponentChildren
}

/** Shows its children to an admin, and to everyone while `auth` is off. */
export function AdminsOnly({ what, children }: AdminsOnlyProps): VNode {
  const isOpen = useStatus()?.plugins.includes('auth') === false
  return (
    <Show of={useLoad(async (signal) => isOpen || isAdmin(signal), [isOpen])} what={what}>
      {(isAllowed) =>
        isAllowed ? (
          children
        ) : (
          <p class="panel empty" role="status">
            Only a token with the permission admin on all keys can see {what}.
          </p>
        )
      }
    </Show>
  )
}
