/**
 * `concord-kv/testing`: a cluster in one process, for the tests of applications and plugins; and a conformance test
 * for plugins.
 */
import '../../engine/helpers/supported-node.cts'
import { builtins } from '../../plugins/index.ts'
import type { Plugin } from '../../engine/plugin.ts'
import { type ConformanceOptions, conformance } from './conformance/index.ts'
import type { Finding } from './conformance/findings.ts'
import { foundCluster, type TestCluster, type TestClusterOptions } from './cluster.ts'

/**
 * Starts a cluster inside this process, with a simulated network, simulated disks and simulated clocks. It
 * resolves when the cluster has a leader and every node has caught up. Nothing in the cluster waits for real
 * time, and the same seed gives the same run.
 *
 * Backups and the audit log use real files. Simulated time runs on while a call such as `db.audit.stats()` reads
 * them, so give that call a very long `timeoutMs`.
 *
 * @throws `CONFIG_INVALID`, `PLUGIN_…` - as `open`.
 * @throws `INVALID_OPTION` - an option is unknown or invalid.
 */
export const testCluster = (options: TestClusterOptions = {}): Promise<TestCluster> =>
  foundCluster(options, builtins)

/**
 * Checks whether a plugin follows the rules of the plugin API. It resolves with the list of violations, which
 * is empty if there are none. It takes a second or two, and longer with the option `next`.
 *
 * The check opens and closes nodes in this process. It runs the plugin alone, beside all built-in plugins,
 * and in a simulated cluster. The run beside the built-in plugins uses a temporary directory, a client, and a
 * free port on the loopback interface.
 *
 * Run nothing else in the process meanwhile. Any resource that exists afterwards and did not exist before is
 * blamed on the plugin.
 *
 * @throws `CONFIG_INVALID` - `options` or `config` is invalid.
 * @throws `INVALID_OPTION` - there is no option of that name.
 */
export const pluginConformance = <O, S>(
  plugin: Plugin<string, O, S>,
  options: ConformanceOptions<O, S> = {},
): Promise<Finding[]> => conformance(plugin, options, builtins)

export type { ConformanceOptions } from './conformance/index.ts'
export type { ConformanceRule, ConformanceWarning, Finding, Skipped } from './conformance/findings.ts'
export type { MetricValue } from './metric-value.ts'
export type { TestCluster, TestClusterOptions, TestDiscovery, TestNode, TestStart } from './cluster.ts'
