/**
 * Verbs that a plugin adds to the `concord` command. All but `run` and `runHere` is data, so that help and parsing need no node.
 */
import type { Access } from '../../../core/api/hook-events.ts'
import type { Authorization, LockedDirectory, NodeOfPlugins } from '../context-types.ts'
import type { RoutePermission } from '../routes/routes.ts'
import type { Store } from '../../api/store.ts'
import type { Clock } from '../../ports.ts'

/** A positional argument of a subcommand of `concord`. */
export interface CommandArgument {
  /** Its name in the call and in `--help`. */
  readonly name: string
  /** One line of `--help`. */
  readonly summary: string
  /** Whether the user must give the argument. Default true. Optional arguments must come last. */
  readonly required?: boolean | undefined
  /** Takes all remaining words, as an array of strings. Only for the last argument. */
  readonly variadic?: boolean | undefined
  /** Accepts an empty text. By default that is refused, because it is what an unset variable gives. */
  readonly allowEmpty?: boolean | undefined
}

/** An option of a subcommand of `concord`, which users write as `--name`. If they repeat it, the last value wins. */
export interface CommandOption {
  /**
   * The type of the option's value. A `boolean` option takes no value. An invalid `number` is refused before
   * `run` is called.
   *
   * Users write a `duration` as `500ms`, `30s`, `5m`, `2h` or `7d`, or as a number of seconds. It must be
   * more than 0, and `run` gets it in seconds.
   */
  readonly type: 'string' | 'number' | 'duration' | 'boolean'
  /** One line of `--help`. */
  readonly summary: string
  /** The value in the call if the option is not given. Default: undefined. */
  readonly default?: string | number | boolean | undefined
  /** The short form: `f` adds `-f`. One lower-case letter other than `h`, `o`, `q` and `y`. Default: none. */
  readonly short?: string | undefined
  /** Accepts an empty text. By default that is refused, because it is what an unset variable gives. */
  readonly allowEmpty?: boolean | undefined
}

/** One call of a plugin's subcommand, as its `run` gets it. */
export interface CommandCall<Service = unknown> {
  /** What `setup` returned on the node that runs this. */
  readonly service: Service
  /** The store, with the permissions of the user. */
  readonly store: Store
  /** The user's token, for services that check permissions themselves. Never log it. */
  readonly token: string | undefined
  /** The caller, if a plugin identified it. */
  readonly actor: string | undefined
  /**
   * True if the call came over the node's own socket and not over a network. Only the user who runs the node
   * can open that socket.
   */
  readonly isLocal: boolean
  /**
   * Checks that the user has these permissions, and rejects with the same errors as `Context.authorize`. Use
   * it in a `public` command that needs permissions for only some of its actions.
   */
  authorize(access: readonly Access[]): Promise<Authorization>
  /** The positional arguments, by their names. An argument that the user did not give is undefined. */
  readonly arguments: Readonly<Record<string, string | readonly string[] | undefined>>
  /** The options, by their long names without the leading dashes. */
  readonly options: Readonly<Record<string, string | number | boolean | undefined>>
  /** Aborts when the user interrupts the command, or the connection is lost. */
  readonly signal: AbortSignal
}

/**
 * Describes a subcommand that a plugin adds to `concord`. The command line connects to a node, and `run` is
 * called on that node. Everything needed for `--help` and for parsing is plain data, so both work without a
 * node and without `setup`.
 *
 * Never accept a secret as an argument, because every user of the machine can see the arguments of a running
 * command.
 */
export interface PluginCommand<Service = unknown> {
  /** The words after `concord`. The first is the plugin's name: `acme tickets`. */
  readonly name: string
  /** One line of `--help`. */
  readonly summary: string
  /** The positional arguments, in their order. */
  readonly arguments?: readonly CommandArgument[] | undefined
  /** The options, by their long names without the leading dashes. */
  readonly options?: { readonly [name: string]: CommandOption } | undefined
  /**
   * Says who may use the command when access control is on. The default is `admin`.
   * - A permission such as `admin`: users who have that permission for the whole cluster.
   * - `token`: any user with a valid token.
   * - `store`: any user with a valid token, and each read and write through `call.store` is checked.
   * - `public`: anyone. The command can check permissions itself with `call.authorize`.
   */
  readonly permission?: RoutePermission | undefined
  /**
   * A question that the user must confirm before a destructive command runs. It is asked on a terminal,
   * unless the user passes `--yes` or `--dry-run`. If the config cannot be loaded, `--yes` works only
   * together with `--data` or `--endpoint`.
   */
  readonly confirm?: string | undefined
  /**
   * Carries out the command on the node, and returns what to print. The result must be a value that the store
   * could hold. An array of records is printed as a table.
   *
   * If you return an async iterable, its records are printed as they arrive, for as long as the user has the
   * `permission`. If the command declares `progress`, its stream continues to the end even if the user loses
   * the permission.
   */
  run(call: CommandCall<Service>): unknown
  /**
   * Runs the command in the process of the command line, so that it can read the plugin's own files whether
   * or not the node is running. On the node's machine it is called instead of `run`. If the user passes
   * `--endpoint`, `run` is called as usual. Its result is printed like the result of `run`.
   */
  runHere?(call: LocalCommandCall): unknown
  /**
   * Runs the command in the process of the command line, so that it can read or write the user's files. It is
   * called instead of `run`, wherever the node is. Its result is printed like the result of `run`.
   */
  runAtClient?(call: ClientCommandCall): unknown
  /**
   * Runs the command in the process of the command line, without connecting to a node first. Use it if the
   * command needs a running node for only some of its arguments, and call `call.connect()` in those cases.
   *
   * It is called instead of `run`, `runHere` and `runAtClient`. The question in `confirm` is asked only when
   * you call `call.confirm()`. Its result is printed like the result of `run`.
   */
  runStandalone?(call: StandaloneCommandCall<Service>): unknown
  /**
   * Requires the user to name a program after `--`, which your `runStandalone` starts with `call.runCommand`.
   * `concord` then exits with that program's exit code. By default, `--` only ends the options.
   */
  readonly takesCommand?: true | undefined
  /**
   * Prints text exactly as you return it, without quotes or added line ends. That also applies to text from a
   * stream.
   */
  readonly isText?: true | undefined
  /**
   * Formats the result, or each record of a stream, for people to read. Programs still get JSON. By default
   * the fields of the result are printed.
   */
  text?(result: never): string
  /**
   * Shows the progress of long work. The command returns a stream, and this function turns each record into
   * the line that a terminal shows. It must return undefined for the last record, which is the result. If the
   * user leaves before the result arrives, the call is reported as aborted.
   */
  progress?(record: never): string | undefined
  /** The exit code of the command for this result. Default 0. */
  exitCode?(result: unknown): number
}

/** One call of a subcommand, as `runAtClient` gets it in the process of the command line. */
export interface ClientCommandCall extends Pick<CommandCall, 'arguments' | 'options' | 'signal'> {
  /** The store of the node, with the operations of its plugins, over the connection of the command. */
  readonly store: Store
  /** The value of `--timeout` in ms, which is also the default of `store`; undefined if it was not given. */
  readonly timeoutMs?: number | undefined
}

/**
 * One call of a subcommand, as `runStandalone` gets it. Any connection or node that you open through it is
 * closed after the result has been printed.
 */
export interface StandaloneCommandCall<Service = unknown> extends Pick<
  CommandCall,
  'arguments' | 'options' | 'signal'
> {
  /** The clock of the command line. */
  readonly clock: Clock
  /** Prints a message on stderr, unless `--quiet` is given. */
  hint(text: string): void
  /**
   * Tells the user which store is affected, and asks the command's `confirm` question. Rejects unless the
   * user agrees or has passed `--yes`.
   */
  confirm(options?: {
    /**
     * Says what the command changes, such as `the backups in /mnt/a`. By default that is the store which the
     * flags or the config select.
     */
    readonly target?: string | undefined
    /**
     * Only names the target and asks nothing, for example because one of the command's own flags has already
     * answered the question. Default false.
     */
    readonly isForced?: boolean | undefined
  }): Promise<void>
  /**
   * Reads the config on this machine, and resolves with the plugin's options and a description of the node.
   */
  local(): Promise<Pick<LocalCommandCall, 'config' | 'node'>>
  /** Connects to the node, once. Rejects with `CANNOT_CONNECT`. */
  connect(): Promise<ConnectedNode>
  /**
   * Resolves with true if no node is running on the data directory, and with false if the node responds. In
   * any other case it rejects like `connect`.
   */
  isStopped(): Promise<boolean>
  /**
   * Locks an existing directory until the command ends, so that the command can change the plugin's files
   * there. It is the same lock as in `Context.lockDirectory`, so this rejects with `DIRECTORY_LOCKED` while a
   * node holds it.
   */
  lockDirectory(dir: string): Promise<Pick<LockedDirectory, 'id'>>
  /**
   * Starts the stopped node inside this process, with its config and this plugin, but without its HTTP and
   * metrics ports. If there is no data directory, it creates one, or a temporary one with `isDryRun`. It
   * rejects if the node is a member of a cluster.
   */
  start(options?: { readonly isDryRun?: boolean | undefined }): Promise<StartedNode<Service>>
  /**
   * Runs the program that the user named after `--`, in a command with `takesCommand`. It resolves with the
   * program's exit code, or with 128 plus the number of the signal that ended the program. It rejects if the
   * program cannot be started.
   *
   * The program runs without a shell, in a process group of its own. SIGINT, SIGTERM and SIGHUP are forwarded
   * to that group. When the program exits, any processes left in the group are stopped before the promise
   * resolves.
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
  /** Its store, with the permissions of the user. */
  readonly store: Store
  /** Calls the command's `run` on the node. If `run` returns a stream, you get a stream here. */
  run(given: Pick<CommandCall, 'arguments' | 'options'>): Promise<unknown>
}

/** A node that `runStandalone` has started. */
export interface StartedNode<Service = unknown> {
  /** What the plugin's `setup` returned. */
  readonly service: Service
  /** The node's store, with all permissions, because the user can write the node's files anyway. */
  readonly store: Store
}

/** One call of a subcommand, as `runHere` gets it. */
export interface LocalCommandCall extends Pick<CommandCall, 'arguments' | 'options' | 'signal'> {
  /** The plugin's options, as the config has them; undefined if the plugin is off or no config was found. */
  readonly config: unknown
  /** The node that the files belong to. */
  readonly node: NodeOfPlugins
}
