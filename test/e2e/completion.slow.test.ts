import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { beforeAll, describe, expect, it } from 'vitest'
import { useSharedDirectory } from '../directories.ts'

const PROGRAM = join(import.meta.dirname, '../../src/main.ts')

const directory = useSharedDirectory()
beforeAll(async () => {
  for (const shell of ['bash', 'zsh', 'fish']) {
    const { stdout } = await execa(process.execPath, [PROGRAM, 'completion', shell])
    writeFileSync(join(directory, shell), stdout)
  }
  // The completion scripts get the machine names from this fake `muster` command.
  const nodes = ['name      role    stage', 'node-1    server  ready', '$(reboot) agent   ready'].join('\n')
  writeFileSync(join(directory, 'muster'), `#!/bin/sh\ncat <<'EOF'\n${nodes}\nEOF\n`, { mode: 0o755 })
  writeFileSync(join(directory, 'key-of-shop'), '')
})

const run = async (shell: string, args: readonly string[]): Promise<string> => {
  const env = { PATH: `${directory}:${process.env.PATH}`, HOME: directory, TERM: 'dumb' }
  return (await execa(shell, args, { cwd: directory, env })).stdout
}

/** Pairs of a partial command line and the completions of its last word. */
const CASES: readonly [string, readonly string[]][] = [
  ['muster tok', ['token']],
  ['muster token r', ['rotate']],
  ['muster dash', ['dashboard']],
  ['muster lock b', ['break']],
  ['muster node res', ['reset']],
  ['muster status --w', ['--wait', '--watch']],
  ['muster help kubeco', ['kubeconfig']],
  ['muster completion z', ['zsh']],
  ['muster node remove nod', ['node-1']],
  ['muster --cluster nod', ['node-1']],
  ['muster --cluster shop tok', ['token']],
  ['muster operator public key', ['key-of-shop']],
  ['muster token new --network tok', []],
]

describe('shell completion', () => {
  it('completes commands, options, files and machine names in bash', async () => {
    const script = `. ./bash
      COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
      _muster muster "\${COMP_WORDS[COMP_CWORD]}" "\${COMP_WORDS[COMP_CWORD - 1]}"
      printf '%s\\n' "\${COMPREPLY[@]}"`
    const complete = async (words: readonly string[]) =>
      (await run('bash', ['--norc', '-c', script, 'bash', ...words])).split('\n').filter(Boolean).sort()
    for (const [line, words] of CASES) expect([line, await complete(line.split(' '))]).toEqual([line, words])
    // Machine names must not be evaluated by the shell.
    expect(await complete(['muster', 'node', 'remove', ''])).toEqual(['$(reboot)', 'node-1'])
  })

  it('completes commands, options, files and machine names in fish', async () => {
    for (const [line, words] of CASES) {
      const output = await run('fish', ['--no-config', '-c', `source fish; complete -C ${quoted(line)}`])
      const found = output.split('\n').filter(Boolean)
      expect([line, found.map((each) => each.split('\t')[0]).sort()]).toEqual([line, words])
    }
  })

  it('completes a word in zsh if exactly one candidate matches', async () => {
    const single = CASES.flatMap(([line, [word, ...more]]) =>
      word === undefined || more.length > 0 ? [] : [{ line, word }],
    )
    // zsh runs in a pseudo-terminal, where Ctrl-X p records the command line.
    const inside =
      '. ./zsh; show() { print -r -- "$BUFFER" >>typed; BUFFER= }; zle -N show; bindkey "^Xp" show; echo READY=1'
    const script = [
      'zmodload zsh/zpty; zpty z zsh -f -i',
      `zpty -w z ${quoted(`autoload -Uz compinit; compinit -u -D; ${inside}`)}`,
      "zpty -r z line '*READY=1*READY=1*'",
      ...single.map(
        ({ line }, i) =>
          `zpty -w -n z ${quoted(line)}$'\\t\\x18p'; until [[ -e typed && $(wc -l <typed) -gt ${i} ]]; do sleep 0.05; done`,
      ),
      'zpty -d z',
    ].join('\n')
    await run('zsh', ['-f', '-c', script])
    const typed = readFileSync(join(directory, 'typed'), 'utf8').trimEnd().split('\n')
    expect(typed.map((line) => line.trimEnd())).toEqual(
      single.map(({ line, word }) => [...line.split(' ').slice(0, -1), word].join(' ')),
    )
  })
})

const quoted = (text: string): string => `'${text.replaceAll("'", `'\\''`)}'`
