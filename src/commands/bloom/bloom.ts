/** The commands of Bloom filters. */
import { family } from '../core/command.ts';

export const bloomCommands = family({ group: 'bf', categories: ['bloom'] }, []);
