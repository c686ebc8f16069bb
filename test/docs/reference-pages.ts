/** Generates the command reference and the configuration key reference of the manual. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { allHelp } from '../../scripts/manual.ts'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { keysWhere } from '../../src/core/base/setting-keys.ts'

/** An option in a help text, with the lines onto which its description wraps. */
const OPTION_ENTRY = /^ {2}(-\S.*?) {2,}(\S.*(?:\n {4,}\S.*)*)\n/gm
/** An option counts as shared if this many commands describe it in the same words. */
const SHARED_OPTION_USES_MIN = 4

const optionRow = (flags = '', description = ''): string =>
  `| \`${flags}\` | ${description.replaceAll(/\s+/g, ' ').replaceAll('*', '\\*')} |`

/** Returns the table rows of the shared options, with the most common one first. */
function sharedOptionRows(helps: readonly string[]): string[] {
  const rows = helps.flatMap((help) =>
    [...help.matchAll(OPTION_ENTRY)].map(([, flags, description]) => optionRow(flags, description)),
  )
  return [...Map.groupBy(rows, (row) => row)]
    .filter(([, uses]) => uses.length >= SHARED_OPTION_USES_MIN)
    .sort(([, a], [, b]) => b.length - a.length)
    .map(([row]) => row)
}

/** Moves the shared options out of a help text, into a line that only names them. */
function commandText(help: string, sharedRows: readonly string[]): string {
  const names: string[] = []
  const ownHelp = help
    .replaceAll(OPTION_ENTRY, (entry, flags: string, description: string) => {
      if (!sharedRows.includes(optionRow(flags, description))) return entry
      if (!flags.endsWith('--help')) names.push(`\`${flags.replace(/ <.*/, '')}\``)
      return ''
    })
    .replace(/^Options:\n(\n|$(?!\n))/m, '')

  const block = `\`\`\`text\n${ownHelp.trim()}\n\`\`\`\n`
  return names.length === 0 ? block : `${block}\n[Shared options](#shared-options): ${names.join(', ')}\n`
}

export function commandsPage(): string {
  const commands = allHelp().map((command) => ({ ...command, depth: command.path.split(' ').length }))
  const rows = commands
    .filter(({ depth }) => depth === 2)
    .map(({ path, about }) => `| [${path}](#${path.replaceAll(' ', '-')}) | ${about} |`)
  const sharedRows = sharedOptionRows(commands.map(({ help }) => help))
  const sections = commands.map(
    ({ path, depth, help }) => `${depth > 2 ? '###' : '##'} ${path}\n\n${commandText(help, sharedRows)}`,
  )
  return `<!-- Generated from src/cli/command.ts. -->
# Commands

This page contains the help of every command. You can also read it with \`muster help COMMAND\` or \`man
muster-COMMAND\`.

| Command | Purpose |
|---|---|
${rows.join('\n')}

## Shared options

Every command accepts \`--help\`. Below its help, each command lists the other shared options that it accepts.

| Option | Effect |
|---|---|
${sharedRows.join('\n')}

${sections.join('\n')}`
}

interface Explained {
  readonly comment: string[]
  readonly rows: string[]
}

/** Parses reference.yaml. A comment describes the keys that follow it, and a commented-out key is an example. */
function explainedKeys(): Explained[] {
  const text = readFileSync(join(import.meta.dirname, '../../config/reference.yaml'), 'utf8')
  const groups: Explained[] = []
  const path: string[] = []
  let comment: string[] = []
  for (const line of text.slice(text.indexOf('\nmuster:')).split('\n')) {
    const [, indent = '', mark, name = '', value] = /^( +)(# )?([a-z0-9_]+):(?: (.+))?$/.exec(line) ?? []
    const depth = indent.length / 2 - 1
    const key = [...path.slice(0, depth), name].join('.')
    if (!musterKeys().some((known) => isAtOrBelow(known, key))) {
      if (/^ +# /.test(line)) comment.push(line.replace(/^ +# /, ''))
      continue
    }
    path[depth] = name
    if (value === undefined) continue
    if (comment.length > 0) groups.push({ comment, rows: [] })
    comment = []
    const isExample = mark !== undefined || key === 'token' || key === 'expect'
    groups
      .at(-1)
      ?.rows.push(`**\`${key}\`** (${ownerOf(key)}) ${isExample ? 'example:' : 'default:'} \`${value}\``)
  }
  return groups
}

const isAtOrBelow = (key: string, section: string): boolean => `${key}.`.startsWith(`${section}.`)

function ownerOf(key: string): string {
  const isAmong = (keys: string[]): boolean => keys.some((each) => isAtOrBelow(each, key))
  if (isAmong(keysWhere((row) => row.isFixed === true))) return 'fixed'
  return isAmong(keysWhere((row) => row.isPerMachine !== true)) ? 'cluster' : 'machine'
}

export function keysPage(): string {
  // An indented line of a comment is an example.
  const prose = (line: string): string => (line.startsWith(' ') ? `\`${line.trim()}\`` : line)
  const items = explainedKeys().map(
    ({ rows, comment }) => `- ${[...rows.map((row) => `${row}\\`), ...comment.map(prose)].join('\n  ')}\n`,
  )
  return `<!-- Generated from config/reference.yaml and src/core/base/setting-keys.ts. -->
# Configuration keys

This page lists all configuration keys under \`muster:\`. Only the token is required.
[reference.yaml](../config/reference.yaml) contains the same keys as a commented file, and explains which files muster
reads. User accounts and networking for muster's own image are set [in the cloud-config](cloud-config.md).

Each key has a scope, which determines how you change it after the cluster has formed.

| Scope | How to change the key |
|---|---|
| cluster | [Set it on any server](kubernetes.md#change-a-setting). |
| machine | Edit the machine's configuration file, and restart muster on that machine. |
| fixed | The key cannot be changed. |

${items.join('\n')}`
}
