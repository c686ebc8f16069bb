/** Registers `muster image` and its subcommands. */

import type { Command } from 'commander'
import type { Context } from '../framework/context.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { addImageBuild } from './build.ts'
import { addImageExtract } from './extract.ts'
import { addImageFinish } from './finish.ts'
import { addImageMake } from './make.ts'
import { addImageServe } from './serve.ts'
import { addImageStick } from './stick.ts'

export function addImage(program: Command, context: Context): Command {
  const image = program
    .command('image')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.setup)
    .summary('build a disk image and install it on new machines')
    .description(
      'Builds a disk image that contains an operating system and muster, and installs it on new machines.',
    )
  addImageBuild(image, context)
  addImageMake(image, context)
  addImageServe(image, context)
  addImageStick(image, context)
  addImageExtract(image, context)
  addImageFinish(image, context)
  return image
}
