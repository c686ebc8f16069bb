/** Implements `muster completion`. */

import { Argument, type Command } from 'commander'
import type { Context } from '../framework/context.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { bashScript, zshScript } from './bash-and-zsh.ts'
import { listCompletionSubcommands } from './completion-words.ts'
import { fishScript } from './fish.ts'

const SCRIPTS = { bash: bashScript, zsh: zshScript, fish: fishScript } as const
type Shell = keyof typeof SCRIPTS

const HELP = `
The Debian package and the tarball install these scripts. For other installations, run one of these commands once:
  bash   muster completion bash > ~/.local/share/bash-completion/completions/muster
  zsh    muster completion zsh > ~/.zfunc/_muster     with ~/.zfunc in $fpath, before compinit
  fish   muster completion fish > ~/.config/fish/completions/muster.fish

Machine names are completed too if the daemon is reachable.`

/** Registers `muster completion`. All other commands must be loaded too, because the generated script lists them. */
export function addCompletion(program: Command, context: Context): void {
  program
    .command('completion')
    .addArgument(
      new Argument('<shell>', 'the shell to generate the script for').choices(Object.keys(SCRIPTS)),
    )
    .helpGroup(HELP_GROUPS.other)
    .summary('print a shell completion script')
    .description('Prints the completion script for bash, zsh or fish.')
    .addHelpText('after', HELP)
    .action((shell: Shell) => context.print(SCRIPTS[shell](listCompletionSubcommands(program)).trimEnd()))
}
