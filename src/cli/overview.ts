/** Lists the commands for `muster help`. scripts/bundle.ts inlines the list, so that the help loads no command. */
import { listCommands } from './command.ts'

export const OVERVIEW = await listCommands()
