/**
 * Finds the PostgreSQL roles (users and groups) that can read a store's tables directly. Concord's option `auth` checks
 * only the calls that go through Concord. A role that may `select` from the tables, such as the role of a reporting
 * tool, gets at the data without that check.
 *
 * This file has the query that finds such roles, and the wording of the warning. unsafe-settings.ts runs the query.
 */

export interface OtherReader {
  /** The role's name, or `PUBLIC` if every role has access. */
  readonly role: string
  /**
   * The tables that the role can read. Null if the tables do not exist yet, but default privileges will let the role
   * read them. Default privileges are grants that PostgreSQL adds to each new table.
   */
  readonly tables: readonly string[] | null
}

const TABLES = [
  'changes',
  'current_epoch',
  'epochs',
  'inbox',
  'log',
  'processes',
  'snapshot_parts',
  'snapshots',
  'stores',
]
/** The warning names at most this many roles. */
const MAX_NAMED = 5

/**
 * A query that returns the `OtherReader[]` for the schema `$1`, or null if there are none. It asks for effective
 * privileges, so it also covers grants on single columns and grants through groups. It does not report these roles:
 *
 * - Superusers and members of `pg_read_all_data`, which can read every table whatever its grants are.
 * - The owner of the tables, the members of the owning role, and the role of this process.
 * - A group whose only member is the role of this process.
 *
 * The query has these steps. The table `concord_format` tells it whether Concord has created its tables yet.
 *
 * - `space` is the schema.
 * - `granted` lists Concord's tables on which privileges have been set. `hides_rows` marks a table with row-level
 *   security but no policy. Only a role that bypasses row-level security (`ignores_policies`) can read its rows.
 * - `planned` lists the roles to which default privileges will give access, if the tables do not exist yet.
 * - `others` lists the candidates: the roles that may use the schema. The id 0 stands for `PUBLIC`.
 * - The last `select` keeps the candidates that can read a table of `granted`, or that `planned` covers.
 */
export const OTHER_READERS = `with
  space as (select oid from pg_catalog.pg_namespace where nspname = $1),
  granted as materialized (
    select c.oid, relname::text, relowner,
      relrowsecurity and not exists (select from pg_catalog.pg_policy where polrelid = c.oid) as hides_rows
    from pg_catalog.pg_class c, space where relnamespace = space.oid and relname in ('${TABLES.join("', '")}')
      and exists (select from pg_catalog.pg_class where relnamespace = space.oid and relname = 'concord_format')
      and (relacl is not null or exists (select from pg_catalog.pg_attribute where attrelid = c.oid and attacl is not null))),
  planned as materialized (
    select grantee from space, pg_catalog.pg_default_acl, pg_catalog.aclexplode(defaclacl)
    where defaclobjtype = 'r' and defaclnamespace in (0, space.oid) and privilege_type = 'SELECT'
      and pg_catalog.pg_get_userbyid(defaclrole) = current_user and grantee <> defaclrole
      and not exists (select from pg_catalog.pg_class where relnamespace = space.oid and relname = 'concord_format')),
  others as materialized (
    select * from (
      select 0::oid as oid, 'public'::name as name, false as ignores_policies
      union all
      select r.oid, rolname, rolbypassrls from pg_catalog.pg_roles r
      where (exists (select from granted) or exists (select from planned))
        and not rolsuper and rolname <> current_user and rolname !~ '^pg_'
        and not exists (select from pg_catalog.pg_roles a
          where a.rolname = 'pg_read_all_data' and pg_catalog.pg_has_role(r.oid, a.oid, 'usage'))
        and (rolcanlogin or (select pg_catalog.bool_and(pg_catalog.pg_get_userbyid(member) = current_user)
          from pg_catalog.pg_auth_members where roleid = r.oid) is not true)
    ) roles where (select pg_catalog.has_schema_privilege(name, space.oid, 'usage') from space))
  select pg_catalog.json_agg(found order by role) from (
    select case when o.oid = 0 then 'PUBLIC' else name::text end as role, pg_catalog.array_agg(relname order by relname) as tables
    from others o, granted g
    where pg_catalog.has_any_column_privilege(name, g.oid, 'select') and (ignores_policies or not hides_rows)
      and (o.oid = 0 or not pg_catalog.pg_has_role(o.oid, relowner, 'member'))
    group by 1
    union all
    select case when o.oid = 0 then 'PUBLIC' else name::text end, null from others o
    where exists (select from planned where grantee in (0, o.oid))
  ) found`

/** Returns a list with one warning, or an empty list if there are no readers. `schema` is the quoted name. */
export function describeReaders(readers: readonly OtherReader[], schema: string): string[] {
  if (readers.length === 0) return []
  const roles = readers.map(({ role }) => role)
  const more = roles.length > MAX_NAMED ? ` and ${roles.length - MAX_NAMED} more` : ''
  const who = roles.includes('PUBLIC')
    ? 'all roles (PUBLIC)'
    : `other roles (${roles.slice(0, MAX_NAMED).join(', ')}${more})`
  const tables = [...new Set(readers.flatMap((reader) => reader.tables ?? []))].sort()
  const otherSchema = 'or set storage.postgres.schema to a schema that only Concord uses'
  return [
    tables.length === 0
      ? `${who} will be able to read the tables in the schema ${schema}: revoke their default privileges, ${otherSchema}`
      : `${who} can read the tables ${tables.join(', ')} in the schema ${schema}: revoke their privileges on them, ${otherSchema}`,
  ]
}
