import type { Command } from 'commander'
import type { Context } from '../framework/context.ts'
import { addImageBuild } from './build.ts'
import { addImageExtract } from './extract.ts'
import { addImageMake } from './make.ts'
import { addImageServe } from './serve.ts'
import { addImageStick } from './stick.ts'

export function addImage(program: Command, context: Context): Command {
  const image = program
    .command('image')
    .usage('<verb> [options]')
    .commandsGroup('Verbs:')
    .helpCommand(false)
    .summary('make a disk image for new machines, and install it')
    .description(
      'Makes a disk image with an operating system and muster in it, and installs it on new machines.',
    )
  addImageBuild(image, context)
  addImageMake(image, context)
  addImageServe(image, context)
  addImageStick(image, context)
  addImageExtract(image, context)
  return image
}
