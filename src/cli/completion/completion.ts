import { Argument, type Command } from 'commander'
import type { Context } from '../framework/context.ts'
import { bashScript, zshScript } from './bash-and-zsh.ts'
import { subcommandsOf } from './completion-words.ts'
import { fishScript } from './fish.ts'

const SCRIPTS = { bash: bashScript, zsh: zshScript, fish: fishScript } as const
type Shell = keyof typeof SCRIPTS

const HELP = `
The Debian package and the tarball install these scripts. Elsewhere, run once:
  bash   muster completion bash > ~/.local/share/bash-completion/completions/muster
  zsh    muster completion zsh > ~/.zfunc/_muster     with ~/.zfunc in $fpath, before compinit
  fish   muster completion fish > ~/.config/fish/completions/muster.fish

If a daemon answers, the names of machines are completed too.`

/** Add it last: it needs the other verbs. */
export function addCompletion(program: Command, context: Context): void {
  program
    .command('completion')
    .addArgument(new Argument('<shell>', 'the shell').choices(Object.keys(SCRIPTS)))
    .summary('print the script for completion in your shell')
    .description('Prints a script that lets bash, zsh or fish complete the command lines of muster.')
    .addHelpText('after', HELP)
    .action((shell: Shell) => context.print(SCRIPTS[shell](subcommandsOf(program)).trimEnd()))
}
