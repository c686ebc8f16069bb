/** Generates the man pages and shell completion scripts from the CLI's help. */
import { gzipSync } from 'node:zlib'
import type { Command } from 'commander'
import packageJson from '../package.json' with { type: 'json' }
import { buildFullProgram } from '../src/cli/command.ts'
import { bashScript, zshScript } from '../src/cli/completion/bash-and-zsh.ts'
import { listCompletionSubcommands } from '../src/cli/completion/completion-words.ts'
import { fishScript } from '../src/cli/completion/fish.ts'
import { processIo } from '../src/cli/terminal/io.ts'

export interface Made {
  /** The path relative to the installation prefix. */
  readonly path: string
  readonly bytes: string | Uint8Array
}

/** The line width of the help text in a man page. */
const COLUMNS = 80

const written: string[] = []
const output = { columns: COLUMNS, write: (text: string) => written.push(text) }
const io = { ...processIo(), stdout: output, stderr: output }
const program = await buildFullProgram(packageJson.version, io)

/** Returns the files to install. The installation prefix determines the directory for zsh completions. */
export function manualFiles(prefix: string): Made[] {
  const commands = listCompletionSubcommands(program)
  const zsh = prefix === '/usr' ? 'vendor-completions' : 'site-functions'
  return [
    ...allHelp().map(({ path, about, help }) => {
      const name = path.replaceAll(' ', '-')
      return {
        path: `share/man/man1/${name}.1.gz`,
        bytes: gzipSync(pageOf(name, about, help), { level: 9 }),
      }
    }),
    { path: 'share/bash-completion/completions/muster', bytes: bashScript(commands) },
    { path: `share/zsh/${zsh}/_muster`, bytes: zshScript(commands) },
    { path: 'share/fish/vendor_completions.d/muster.fish', bytes: fishScript(commands) },
  ]
}

export const allHelp = (): { path: string; about: string; help: string }[] =>
  listCompletionSubcommands(program).map(({ path, description: about }) => ({
    path,
    about,
    help: helpOf(path),
  }))

function helpOf(path: string): string {
  const found = path
    .split(' ')
    .slice(1)
    .reduce<Command | undefined>(
      (group, word) => group?.commands.find((command) => command.name() === word),
      program,
    )
  written.length = 0
  found?.outputHelp()
  return written.join('')
}

/** Converts a help text to roff and preserves its line breaks. A heading such as `Options:` starts a section. */
export function pageOf(name: string, about: string, help: string): string {
  const all = help.trimEnd().split('\n')
  const usage = all.find((line) => line.startsWith('Usage: ')) ?? ''
  const lines = all.filter((line) => line !== usage)
  let section = 'DESCRIPTION'
  const body = lines.map((line) => {
    const heading = /^([A-Z][a-z]+|[A-Z][a-z ]+ commands):$/.exec(line)?.[1]?.toUpperCase()
    // Unindented text after a list of options or commands goes into the NOTES section.
    const next = heading ?? (/^\S/.test(line) && section !== 'DESCRIPTION' ? 'NOTES' : section)
    const begins = next === section ? '' : `.fi\n.SH ${next}\n.nf\n`
    section = next
    return begins + (heading === undefined ? roff(line) : '')
  })
  return [
    `.TH ${roff(name.toUpperCase())} 1 "" "muster ${packageJson.version}"`,
    `.SH NAME\n${roff(name)} \\- ${roff(about)}`,
    `.SH SYNOPSIS\n${roff(usage.replace(/^Usage: /, ''))}`,
    '.SH DESCRIPTION\n.nf',
    ...body,
    '.fi\n',
  ].join('\n')
}

const roff = (text: string): string =>
  text.replaceAll('\\', '\\e').replaceAll('-', '\\-').replace(/^[.']/, '\\&$&')
