/** The network of a run: a bridge with a DNS server, and for each pod a namespace with one link to that bridge. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import { type DnsServer, startDnsServer } from '../../../runtime/discovery/dns-server.ts'

export const GATEWAY = '10.77.0.1'

export interface Place {
  readonly name: string
  readonly address: string
  /** The name of its link at the bridge. */
  readonly link: string
}

const ip = (...lines: readonly string[]): void =>
  void execFileSync('ip', ['-batch', '-'], { input: lines.join('\n') })

/** A pod that returns to its address keeps its MAC address, so the others need not forget one. */
const macOf = (address: string): string =>
  ['02', '00', ...address.split('.').map((part) => Number(part).toString(16).padStart(2, '0'))].join(':')

export const addressOf = (serial: number): string =>
  `10.77.${1 + Math.floor(serial / 250)}.${1 + (serial % 250)}`

/** The DNS server ends with the process. */
export function createNetwork(): Promise<DnsServer> {
  assert.ok(
    process.pid === 1 && Object.keys(networkInterfaces()).length === 0,
    'expected new namespaces: start this by `npm run chaos -- deploys`',
  )
  ip(
    'link set lo up',
    `link add name pods address ${macOf(GATEWAY)} type bridge`,
    `address add ${GATEWAY}/16 dev pods`,
    'link set pods up',
  )
  return startDnsServer({ after: () => undefined }, GATEWAY, 53)
}

/**
 * Returns the arguments of `unshare` that run a command with the host name, address and resolver of a pod. The command keeps
 * the process id, and its namespaces end with it.
 *
 * @param dir receives the pod's files of /etc.
 */
export function inPod({ name, address, link }: Place, dir: string, command: readonly string[]): string[] {
  writeFileSync(join(dir, 'resolv.conf'), `nameserver ${GATEWAY}\n`)
  writeFileSync(join(dir, 'hosts'), `127.0.0.1 localhost\n${address} ${name}\n`)
  const script = `
    hostname ${name}
    mount --bind "$0/resolv.conf" /etc/resolv.conf
    mount --bind "$0/hosts" /etc/hosts
    ip link add name eth0 address ${macOf(address)} type veth peer name ${link} netns 1
    nsenter --target 1 --net ip link set ${link} master pods up
    ip link set lo up
    ip address add ${address}/16 dev eth0
    ip link set eth0 up
    ip route add default via ${GATEWAY}
    exec "$@"`
  return ['--net', '--uts', '--mount', 'sh', '-ec', script, dir, ...command]
}

/** Packets from and to a disconnected pod are dropped without notice. */
export function setConnected({ link }: Place, isConnected: boolean): void {
  ip(`link set ${link} ${isConnected ? 'master pods' : 'nomaster'}`)
}
