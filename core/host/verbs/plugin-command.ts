/**
 * Verbs that a plugin adds to the `concord` command. All but `run` and `runHere` is data, so that help and parsing need no node.
 */
import type { Access } from '../../api/hook-events.ts'
import type { Authorization, LockedDirectory, NodeOfPlugins } from '../context-types.ts'
import type { RoutePermission } from '../routes/routes.ts'
import type { Store } from '../../api/store.ts'
import type { Clock } from '../../ports.ts'

/** A positional argument of a verb. */
export interface CommandArgument {
  /** Its name in the call and in `--help`. */
  readonly name: string
  /** One line of `--help`. */
  readonly summary: string
  /** Default true. Optional ones come last. */
  readonly required?: boolean | undefined
  /** Takes all remaining words, as an array of strings. Only for the last argument. */
  readonly variadic?: boolean | undefined
}

/** An option of a verb, `--name`. */
export interface CommandOption {
  /**
   * A boolean takes no value; an invalid `number` is refused before `run`. A `duration` is written as `500ms`, `30s`,
   * `5m`, `2h` or `7d`, or as a number of seconds, more than 0; the call has the seconds.
   */
  readonly type: 'string' | 'number' | 'duration' | 'boolean'
  /** One line of `--help`. */
  readonly summary: string
  /** The value in the call if the option is not given. Default: undefined. */
  readonly default?: string | number | boolean | undefined
  /** The short form: `f` adds `-f`. One lower-case letter other than `h`, `o`, `q` and `y`. Default: none. */
  readonly short?: string | undefined
}

/** One call of a verb, as `run` gets it. */
export interface CommandCall<Service = unknown> {
  /** What `setup` returned on the node that runs this. */
  readonly service: Service
  /** The store, with the rights of the user. */
  readonly store: Store
  /** The user's token: for services that authorize by it, never for a log. */
  readonly token: string | undefined
  /** The caller, if a plugin identified it. */
  readonly actor: string | undefined
  /** The call came over the node's own socket, which only the user who runs the node can open, not over a network. */
  readonly isLocal: boolean
  /** For `public` verbs that need permissions for some of their actions. Throws the errors of `Context.authorize`. */
  authorize(access: readonly Access[]): Promise<Authorization>
  /** By their names; those that were not given are undefined. */
  readonly arguments: Readonly<Record<string, string | readonly string[] | undefined>>
  /** By their long names, without the dashes. */
  readonly options: Readonly<Record<string, string | number | boolean | undefined>>
  /** Aborts when the user interrupts the command, or the connection is lost. */
  readonly signal: AbortSignal
}

/**
 * A verb of the `concord` command. All but `run` is data, so that help and parsing need neither a
 * node nor `setup`; `run` is called on the node that the command is connected to.
 */
export interface PluginCommand<Service = unknown> {
  /** The words after `concord`. The first is the plugin's name: `acme tickets`. */
  readonly name: string
  /** One line of `--help`. */
  readonly summary: string
  /** In their order. */
  readonly arguments?: readonly CommandArgument[] | undefined
  /** By long name, without the dashes. */
  readonly options?: { readonly [name: string]: CommandOption } | undefined
  /**
   * The permission that the user needs when auth is on: one for the cluster; `token`: any valid token; `store`: only
   * those that `call.store` checks; `public`: none, the verb may check by itself. Default `admin`.
   */
  readonly permission?: RoutePermission | undefined
  /**
   * A confirmation question for a destructive verb; asked on a terminal, or answered by `--yes`. Not asked with
   * `--dry-run`. If the config cannot be loaded, `--yes` also needs `--data` or `--endpoint`.
   */
  readonly confirm?: string | undefined
  /**
   * Returns what to print: a value that the store could hold; an array of records becomes a table. The
   * records of an async iterable are printed as they arrive, for as long as the user has the `permission`; reports of
   * `progress` continue to the end.
   */
  run(call: CommandCall<Service>): unknown
  /**
   * For a verb that reads the plugin's own files: on the node's machine it is called instead of `run`, in the process of the command
   * line, whether or not the node runs. `run` is for `--endpoint`. What it returns is printed in the same way.
   */
  runHere?(call: LocalCommandCall): unknown
  /**
   * For a verb that reads or writes files of the user: called instead of `run`, in the process of the command line, wherever
   * the node is. What it returns is printed in the same way.
   */
  runAtClient?(call: ClientCommandCall): unknown
  /**
   * For a verb that needs a running node only for some of its arguments: called instead of `run`, `runHere` and
   * `runAtClient`, in the process of the command line, which connects only if the verb asks for it. The verb also asks
   * the question of `confirm` by itself. What it returns is printed in the same way.
   */
  runStandalone?(call: StandaloneCommandCall<Service>): unknown
  /**
   * The verb requires a command after `--`, which `runStandalone` starts with `call.runCommand`. The exit code of the
   * verb is that of the command. Default: `--` only ends the options.
   */
  readonly takesCommand?: true | undefined
  /** Text is printed unchanged, also from a stream: without quotes and added line ends. */
  readonly isText?: true | undefined
  /**
   * Formats the result, or each record of a stream, for people. Programs get JSON. Default: the fields of the result.
   */
  text?(result: never): string
  /**
   * For long work whose stream reports progress: returns the line that a terminal shows for a record, or undefined for the
   * last one, which is the result. A call whose reader leaves before the result is reported as aborted.
   */
  progress?(record: never): string | undefined
  /** The exit code of the command for this result. Default 0. */
  exitCode?(result: unknown): number
}

/** One call of a verb that runs in the process of the command line. */
export interface ClientCommandCall extends Pick<CommandCall, 'arguments' | 'options' | 'signal'> {
  /** The store of the node, with the operations of its plugins, over the connection of the command. */
  readonly store: Store
  /** The value of `--timeout` in ms, which is also the default of `store`; undefined if it was not given. */
  readonly timeoutMs?: number | undefined
}

/** One call of `runStandalone`. What it connects to or starts is closed after its result has been printed. */
export interface StandaloneCommandCall<Service = unknown> extends Pick<
  CommandCall,
  'arguments' | 'options' | 'signal'
> {
  /** The clock of the command line. */
  readonly clock: Clock
  /** Prints a message on stderr, unless `--quiet` is given. */
  hint(text: string): void
  /** Names the store, and asks the verb's `confirm` question. Rejects unless the user agrees, or has given `--yes`. */
  confirm(options?: {
    /** What the verb changes, such as `the backups in /mnt/a`. Default: the store that the flags or the config select. */
    readonly target?: string | undefined
    /** Only names the target, as when a flag of the verb has answered the question. Default false. */
    readonly isForced?: boolean | undefined
  }): Promise<void>
  /** The plugin's options and the node, by the config on this machine. */
  local(): Promise<Pick<LocalCommandCall, 'config' | 'node'>>
  /** Connects to the node, once. Rejects with `CANNOT_CONNECT`. */
  connect(): Promise<ConnectedNode>
  /** True if no node runs on the data directory; false if the node responds. Otherwise rejects like `connect`. */
  isStopped(): Promise<boolean>
  /**
   * Takes the lock of `Context.lockDirectory` on an existing directory until the verb ends, so that it can change the
   * plugin's files. Rejects with `DIRECTORY_LOCKED` while a node holds that lock.
   */
  lockDirectory(dir: string): Promise<Pick<LockedDirectory, 'id'>>
  /**
   * Runs the stopped node in this process, with its config and this plugin, and without its HTTP and metrics ports.
   * Creates the data directory if there is none; with `isDryRun` a temporary one instead. Rejects for a member of a
   * cluster.
   */
  start(options?: { readonly isDryRun?: boolean | undefined }): Promise<StartedNode<Service>>
  /**
   * For a verb with `takesCommand`: runs the command without a shell, in a process group of its own, and forwards SIGINT,
   * SIGTERM and SIGHUP to the group. Processes that are left in the group when the command exits are stopped. Then it
   * resolves with the exit code, 128 plus its number for a signal. Rejects if the command cannot be started.
   */
  runCommand(options?: {
    /** Added to the command's environment. */
    readonly env?: Readonly<Record<string, string>> | undefined
    /** Stops the group when it aborts. */
    readonly signal?: AbortSignal | undefined
    /** The time between SIGTERM and SIGKILL when the group is stopped, in ms. Default 5000. */
    readonly graceMs?: number | undefined
  }): Promise<number>
}

/** A running node, as `runStandalone` reaches it. */
export interface ConnectedNode {
  /** Its store, with the rights of the user. */
  readonly store: Store
  /** Calls the verb's `run` on the node. A stream there is a stream here. */
  run(given: Pick<CommandCall, 'arguments' | 'options'>): Promise<unknown>
}

/** A node that `runStandalone` has started. */
export interface StartedNode<Service = unknown> {
  /** What the plugin's `setup` returned. */
  readonly service: Service
  /** Its store, with all rights: the user can write the node's files anyway. */
  readonly store: Store
}

/** One call of a verb that works on files. */
export interface LocalCommandCall extends Pick<CommandCall, 'arguments' | 'options' | 'signal'> {
  /** The plugin's options, as the config has them; undefined if the plugin is off or no config was found. */
  readonly config: unknown
  /** The node that the files belong to. */
  readonly node: NodeOfPlugins
}
