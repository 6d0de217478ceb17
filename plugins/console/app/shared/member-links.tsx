/** Links to a view on the other members, for data that each node keeps for itself. */
import type { VNode } from 'preact'
import { consoleUrlOf } from '../cluster/console-url.ts'
import { type Member, useMembers } from './members.ts'
import { useStatus } from './status.ts'

interface Target {
  /** The fragment of the URL, as `href` returns it. */
  readonly to: string
}

/** The name of a node; a link if it is another member, and its console has an address. */
export function MemberLink({ name, to }: Target & { readonly name: string }): VNode {
  const status = useStatus()
  const { data: members = [] } = useMembers()
  const member = name === status?.node ? undefined : members.find((candidate) => candidate.name === name)
  const url = member && consoleUrlOf(member, members, location.href)
  return url === undefined ? <>{name}</> : <a href={url + to}>{name}</a>
}

function whyNoLink(member: Member, members: readonly Member[]): string | undefined {
  if (member.state === null) return 'unreachable'
  if (member.state.reports?.console === undefined) return 'no console'
  return consoleUrlOf(member, members, location.href) === undefined ? 'no advertised address' : undefined
}

/** Nothing on a single node. */
export function OtherMembers({ label, to }: Target & { readonly label: string }): VNode | null {
  const status = useStatus()
  const { data: members = [] } = useMembers()
  const others = members.filter(({ id }) => id !== status?.id)
  if (others.length === 0) return null
  return (
    <p class="muted">
      {label}{' '}
      {others.map((member, at) => {
        const reason = whyNoLink(member, members)
        return (
          <>
            {at > 0 && ', '}
            <MemberLink name={member.name} to={to} />
            {reason && ` (${reason})`}
          </>
        )
      })}
      .
    </p>
  )
}
