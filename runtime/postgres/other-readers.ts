/** Finds the roles that can read a store's tables without Concord, and so without its `auth`. */

export interface OtherReader {
  /** `PUBLIC` for all roles. */
  readonly role: string
  /** Null: the tables do not exist yet, and default privileges will let the role read them. */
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
/** Roles that a sentence names. */
const MAX_NAMED = 5

/**
 * A query for `OtherReader[]`, or null, of the schema `$1`. It asks for effective privileges, so it covers grants on columns
 * and through groups. These are no other readers:
 *
 * - roles that can read every table of the server whatever its grants are: superusers, and members of `pg_read_all_data`;
 * - the owner and its members, and the role of this process;
 * - a group whose only member is that role.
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

/** One sentence, or none without readers. `schema` is quoted. */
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
