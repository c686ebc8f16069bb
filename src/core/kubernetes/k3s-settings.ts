/**
 * Computes the settings that k3s really uses. Checks read this result, and never a list of arguments.
 *
 * k3s merges config.yaml and its drop-ins (pkg/configfilearg): a later file replaces a key, unless it appends with
 * `key+`. It turns the result into flags, puts them before its arguments, and parses both with Go's flag package. An
 * environment variable applies only if neither a file nor an argument sets its flag.
 */
import { type FlagKind, K3S_FLAGS, K3S_SHORT_FLAGS, K3S_VARIABLES, type K3sRole } from './k3s-flags.ts'
import type { KubernetesSettings } from './settings.ts'

export interface K3sConfigFile {
  readonly path: string
  /** The top-level keys in the file's order, with their values as text, or null for none. A key may be repeated. */
  readonly entries: readonly (readonly [key: string, values: readonly string[] | null])[]
}

export interface K3sInput {
  readonly role: K3sRole
  /** The arguments after `k3s server` or `k3s agent`. */
  readonly args: readonly string[]
  readonly env?: Readonly<Record<string, string>>
  /** config.yaml and its drop-ins, in the order in which k3s reads them. */
  readonly files?: readonly K3sConfigFile[]
}

export type Origin =
  | { readonly kind: 'argument'; readonly index: number }
  | { readonly kind: 'variable'; readonly name: string }
  | { readonly kind: 'file'; readonly path: string; readonly key: string }

export interface Assignment {
  /** The flag's long name, without dashes. */
  readonly flag: string
  /** The value of a switch is `true` or `false`. */
  readonly value: string
  readonly origin: Origin
}

/**
 * Something that k3s does not read as its author meant it.
 * - `ends-flags`: a word or `--`. k3s ignores it, and all arguments after it.
 * - `no-value`: the last argument needs a value. It takes any argument that is appended, or else k3s exits.
 * - `flag-as-value`: a flag takes the next argument as its value, although that looks like a flag.
 * - `not-boolean`, `bad-syntax`: k3s exits.
 * - `unknown-flag`: k3s 1.36 exits, but another release may know the flag.
 */
export interface Mistake {
  readonly kind: 'ends-flags' | 'no-value' | 'flag-as-value' | 'not-boolean' | 'bad-syntax' | 'unknown-flag'
  /** The flag concerned. For `ends-flags`, it is the switch directly before the word, if there is one. */
  readonly flag: string | null
  readonly origin: Origin
}

export interface K3sSettings {
  /** Everything that sets a flag, from the lowest precedence to the highest, including what is overridden. */
  readonly assignments: readonly Assignment[]
  readonly mistakes: readonly Mistake[]
  /** Returns the assignments that take effect: all of a list's, or the last one. It is empty for a default. */
  effective(flag: string): readonly Assignment[]
  /** Returns the flag's last value, or null if k3s uses its default. */
  value(flag: string): string | null
  /** Returns a list's values, split at commas, as k3s splits ranges, addresses, labels and `disable`. */
  items(flag: string): string[]
  isOn(flag: string): boolean
  /** Returns the last value that a list such as `kubelet-arg` passes for `name`, or null if it passes none. */
  componentValue(flag: string, name: string): string | null
}

export function k3sSettings({ role, args, env = {}, files = [] }: K3sInput): K3sSettings {
  const kinds = K3S_FLAGS[role]
  const { assignments: fromFiles, replaced } = mergeFiles(files)
  const fromArguments = parseArguments(args, kinds)
  const mistakes = [...fromArguments.mistakes]

  const readValue = (assignment: Assignment): Assignment[] => {
    const { flag, value, origin } = assignment
    const kind = kinds.get(flag)
    // A server skips the unknown keys of a file. An agent does not.
    if (kind === undefined && origin.kind === 'file' && role === 'server') return []
    if (kind === undefined) mistakes.push({ kind: 'unknown-flag', flag, origin })
    if (kind !== 'switch') return [kind === 'list' ? { ...assignment, value: value.trim() } : assignment]

    const isOn = value === '' && origin.kind === 'variable' ? false : parseBoolean(value)
    if (isOn === null) mistakes.push({ kind: 'not-boolean', flag, origin })
    return isOn === null ? [] : [{ ...assignment, value: String(isOn) }]
  }

  const applied = [...readVariables(env, kinds), ...fromFiles, ...fromArguments.assignments].flatMap(
    readValue,
  )
  const effective = (flag: string): Assignment[] => {
    const assignments = applied.filter((assignment) => assignment.flag === flag)
    return kinds.get(flag) === 'list' ? assignments : assignments.slice(-1)
  }
  const value = (flag: string): string | null => effective(flag).at(-1)?.value ?? null

  return {
    assignments: [...replaced, ...applied],
    mistakes,
    effective,
    value,
    items: (flag) => effective(flag).flatMap((assignment) => assignment.value.split(',')),
    isOn: (flag) => value(flag) === 'true',
    componentValue: (flag, name) =>
      effective(flag)
        .map((assignment) => componentArgument(assignment.value))
        .findLast((argument) => argument.name === name)?.value ?? null,
  }
}

/** Returns the settings that the cluster gives to every machine of a role, without any machine's own files. */
export const clusterK3sSettings = <Role extends K3sRole>(
  settings: Pick<KubernetesSettings, Role> | null,
  role: Role,
): K3sSettings => k3sSettings({ role, args: settings?.[role].args ?? [], env: settings?.[role].env ?? {} })

/** Splits a value of a flag such as `kubelet-arg`. With `name+=` or `name-=`, k3s adds the value to its own. */
export function componentArgument(text: string): { readonly name: string; readonly value: string } {
  const [, name = '', value = 'true'] = /^-*([^=]*?)[+-]*(?:=([\s\S]*))?$/.exec(text) ?? []
  return { name, value }
}

/** Parses a Boolean as Go's `strconv.ParseBool` does. */
export function parseBoolean(text: string): boolean | null {
  if (/^(?:1|t|T|true|True|TRUE)$/.test(text)) return true
  return /^(?:0|f|F|false|False|FALSE)$/.test(text) ? false : null
}

type FlagKinds = ReadonlyMap<string, FlagKind>

const longName = (name: string): string => K3S_SHORT_FLAGS.get(name) ?? name

const readVariables = (env: Readonly<Record<string, string>>, kinds: FlagKinds): Assignment[] =>
  Object.entries(env).flatMap(([name, value]) => {
    const flag = K3S_VARIABLES.get(name)
    return flag !== undefined && kinds.has(flag) ? [{ flag, value, origin: { kind: 'variable', name } }] : []
  })

function mergeFiles(files: readonly K3sConfigFile[]): { assignments: Assignment[]; replaced: Assignment[] } {
  const assignmentsByKey = new Map<string, Assignment[]>()
  const replaced: Assignment[] = []
  const nullKeys = new Set<string>()

  for (const { path, entries } of files) {
    for (const [key, values] of entries) {
      const name = key.replace(/\+$/, '')
      const earlier = assignmentsByKey.get(name)
      const appends = name !== key && earlier !== undefined

      // A key without a value sets the empty text, but counts as an empty list on either side of an append.
      const added = (values ?? (appends ? [] : [''])).map((value): Assignment => {
        // k3s writes `--KEY=VALUE`, so a key that contains `=` sets the flag before that character.
        const [flag = '', ...valueParts] = `${name}=${value}`.split('=')
        return { flag: longName(flag), value: valueParts.join('='), origin: { kind: 'file', path, key } }
      })

      const kept = appends && !nullKeys.has(name) ? earlier : []
      assignmentsByKey.set(name, [...kept, ...added])
      if (values === null && !appends) nullKeys.add(name)
      else nullKeys.delete(name)

      if (!appends) replaced.push(...(earlier ?? []))
      // An empty list yields no flag, but still removes the earlier values.
      if (name === key && added.length === 0) {
        replaced.push({ flag: longName(name), value: '', origin: { kind: 'file', path, key } })
      }
    }
  }

  return { assignments: [...assignmentsByKey.values()].flat(), replaced }
}

function parseArguments(
  args: readonly string[],
  kinds: FlagKinds,
): { assignments: Assignment[]; mistakes: Mistake[] } {
  const assignments: Assignment[] = []
  const mistakes: Mistake[] = []
  let precedingSwitch: string | null = null

  for (let index = 0; index < args.length; index++) {
    const [argument = '', next] = args.slice(index, index + 2)
    const origin = { kind: 'argument', index } as const
    const [, name, inlineValue] = /^--?([^-=][^=]*)(?:=([\s\S]*))?$/.exec(argument) ?? []
    if (name === undefined) {
      const isWord = !argument.startsWith('-') || argument === '-' || argument === '--'
      mistakes.push({ kind: isWord ? 'ends-flags' : 'bad-syntax', flag: precedingSwitch, origin })
      break
    }

    const flag = longName(name)
    const isSwitch = kinds.has(flag) ? kinds.get(flag) === 'switch' : isLikelySwitch(next)
    precedingSwitch = isSwitch && inlineValue === undefined ? flag : null
    if (inlineValue !== undefined || isSwitch) {
      assignments.push({ flag, value: inlineValue ?? 'true', origin })
    } else if (next === undefined) {
      mistakes.push({ kind: 'no-value', flag, origin })
    } else {
      if (next.startsWith('--') && !flag.endsWith('-arg'))
        mistakes.push({ kind: 'flag-as-value', flag, origin })
      assignments.push({ flag, value: next, origin })
      index++
    }
  }

  return { assignments, mistakes }
}

/** Judges a flag of another k3s release by the argument after it. */
const isLikelySwitch = (next: string | undefined): boolean =>
  next === undefined || next.startsWith('-') || /^(?:true|false)$/i.test(next)
