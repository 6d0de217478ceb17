/** The TypeScript types that follow from the JSON Schema of a plugin's options. */

/**
 * The options that a schema describes: as a config writes them, or with `IsFull` as `setup` gets them, with defaults filled in.
 * Covers `type`, `enum`, `const`, `anyOf`, `oneOf`, `items`, `properties`, `required`, `default` and `additionalProperties`; a
 * value that has none of the first five is `unknown`. `object` if the schema is not a literal.
 */
export type OptionsOfSchema<Schema, IsFull extends boolean> = Schema extends { readonly type: 'object' }
  ? IsFull extends true
    ? ObjectOf<Schema, true>
    : WithFalse<ObjectOf<Schema, false>, Schema>
  : object

/** Adds `false` to the optional sections in `Options`, by the rule of runtime/config/optional-sections.ts. */
type WithFalse<Options, Schema> = Schema extends { readonly properties: infer Properties }
  ? {
      readonly [Name in keyof Options]: Name extends keyof Properties
        ? | WithFalse<Options[Name], Properties[Name]>
          | (undefined extends Options[Name] ? Off<Properties[Name]> : never)
        : never
    }
  : Options

/** `false` if the schema describes a section that is off while it is absent, and otherwise `never`. */
type Off<Schema> = Schema extends { readonly default: unknown }
  ? never
  : Schema extends { readonly type: 'object' }
    ? Schema extends { readonly required: readonly [string, ...string[]] }
      ? false
      : DefaultsIn<Schema> extends false | 0 | '' | null
        ? false
        : never
    : never

type DefaultsIn<Schema> = Schema extends { readonly properties: infer Properties }
  ? {
      [Name in keyof Properties]: Properties[Name] extends { readonly default: infer Value } ? Value : never
    }[keyof Properties]
  : never

type ValueOf<Schema, IsFull> = Schema extends { readonly const: infer Value }
  ? Value
  : Schema extends { readonly enum: readonly (infer Value)[] }
    ? Value
    : Schema extends { readonly type: infer Name }
      ? OfType<Name extends readonly (infer Each)[] ? Each : Name, Schema, IsFull>
      : Schema extends
            | { readonly anyOf: readonly (infer Branch)[] }
            | { readonly oneOf: readonly (infer Branch)[] }
        ? // The validator fills in no defaults within alternatives.
          ValueOf<Branch, false>
        : unknown

interface Scalars {
  readonly string: string
  readonly number: number
  readonly integer: number
  readonly boolean: boolean
  readonly null: null
}

type OfType<Name, Schema, IsFull> = Name extends keyof Scalars
  ? Scalars[Name]
  : Name extends 'array'
    ? readonly (Schema extends { readonly items: infer Item } ? ValueOf<Item, IsFull> : unknown)[]
    : Name extends 'object'
      ? ObjectOf<Schema, IsFull>
      : unknown

type ObjectOf<Schema, IsFull> = Schema extends { readonly properties: infer Properties }
  ? FieldsOf<Properties, Present<Schema, Properties, IsFull>, IsFull>
  : Schema extends { readonly additionalProperties: infer Rest extends object }
    ? { readonly [name: string]: ValueOf<Rest, IsFull> }
    : { readonly [name: string]: unknown }

/** The names of the properties that are never undefined. */
type Present<Schema, Properties, IsFull> = {
  [Name in keyof Properties]: Properties[Name] extends { readonly default: unknown }
    ? IsFull extends true
      ? Name
      : never
    : Schema extends { readonly required: readonly (infer Required)[] }
      ? Name & Required
      : never
}[keyof Properties]

type FieldsOf<Properties, Names, IsFull> = {
  readonly [Name in keyof Properties & Names]: ValueOf<Properties[Name], IsFull>
} & {
  readonly [Name in Exclude<keyof Properties, Names>]?: ValueOf<Properties[Name], IsFull> | undefined
} extends infer Fields
  ? { readonly [Name in keyof Fields]: Fields[Name] }
  : never
