/** The type of a plugin's config, derived from the type of the options that a user writes. */

/**
 * The options as the plugin's `setup` gets them, after Concord has filled in the defaults of their schema.
 * `WithoutDefault` names the options that have no default, and so may still be missing.
 */
export type WithDefaults<Options, WithoutDefault extends keyof Options = never> = Pick<
  Options,
  WithoutDefault
> & {
  readonly [Name in Exclude<keyof Options, WithoutDefault>]: Exclude<Options[Name], undefined>
}

/** The options as `setup` gets them, after Concord has removed those of the optional `Sections` that are `false`. */
export type WithoutFalse<Options, Sections extends keyof Options> = {
  readonly [Name in keyof Options]: Name extends Sections ? Exclude<Options[Name], false> : Options[Name]
}
