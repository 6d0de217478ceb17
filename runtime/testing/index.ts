/**
 * `concord-kv/testing`: a cluster in one process, for the tests of applications and plugins; and a conformance test
 * for plugins.
 */
import '../../core/base/supported-node.cts'
import { builtins } from '../../plugins/index.ts'
import type { Plugin } from '../../core/plugin.ts'
import { type ConformanceOptions, conformance } from './conformance/index.ts'
import type { Finding } from './conformance/findings.ts'
import { foundCluster, type TestCluster, type TestClusterOptions } from './cluster.ts'

/**
 * Founds a cluster over a simulated network, disks and clocks, and resolves when it has a leader and every node
 * has caught up. Nothing in it waits for real time, and the same seed gives the same run.
 *
 * @throws `CONFIG_INVALID`, `PLUGIN_…` - as `open`.
 * @throws `INVALID_OPTION` - an option is unknown or invalid.
 */
export const testCluster = (options: TestClusterOptions = {}): Promise<TestCluster> =>
  foundCluster(options, builtins)

/**
 * Checks whether a plugin follows the rules of the plugin API, and returns the violations; an empty list if there are none.
 * It opens and closes nodes with the plugin in this process: alone, beside all built-in plugins (in a temporary directory,
 * with a client and a free port on loopback), and as a simulated cluster. Run nothing else in the process meanwhile: every
 * resource that exists afterwards and did not before counts as left behind. Takes a second or two, and longer with `next`.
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
