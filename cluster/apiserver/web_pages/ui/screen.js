// A terminal emulator for the subset of xterm that vi, less, top and shells use. Pure: it does not touch the DOM.

const KEPT = 1000; // scrollback lines
const BLANK = [" ", ""];
const COLOURS = 8;

export class Screen {
  constructor(columns, rows, answer) {
    this.answer = answer; // replies to the program's queries, such as the cursor position
    this.above = [];
    this.columns = columns;
    this.rows = rows;
    this.reset();
  }

  reset() {
    this.lines = Array.from({ length: this.rows }, () => this.#blankLine());
    this.other = null; // the main screen, while the alternate screen is active
    [this.x, this.y, this.top, this.bottom] = [0, 0, 0, this.rows - 1];
    this.saved = { x: 0, y: 0, style: {} };
    this.style = {};
    this.look = "";
    this.wraps = true;
    this.inserts = false;
    this.showsCursor = true;
    this.keypad = false; // application cursor key mode
    this.bracketed = false; // bracketed paste mode
    this.rest = "";
  }

  resize(columns, rows) {
    const fit = (lines) => {
      for (const line of lines) {
        line.length = Math.min(line.length, columns);
        while (line.length < columns) line.push(BLANK);
      }
    };
    while (this.lines.length > rows) {
      if (this.y < this.lines.length - 1) this.lines.pop();
      else {
        this.#keep(this.lines.shift());
        this.y -= 1;
      }
    }
    this.columns = columns;
    while (this.lines.length < rows) this.lines.push(this.#blankLine());
    fit(this.lines);
    this.rows = rows;
    [this.top, this.bottom] = [0, rows - 1];
    this.x = Math.min(this.x, columns - 1);
    this.y = Math.min(this.y, rows - 1);
  }

  write(text) {
    text = this.rest + text;
    this.rest = "";
    let at = 0;
    while (at < text.length) {
      const character = text[at];
      if (character === "\u001b") {
        const used = this.#escape(text, at);
        if (!used) {
          this.rest = text.slice(at, at + 4096); // the sequence continues in the next chunk
          return;
        }
        at += used;
      } else if (character < " " || character === "\u007f") {
        this.#control(character);
        at += 1;
      } else {
        const whole = String.fromCodePoint(text.codePointAt(at));
        this.#put(whole);
        at += whole.length;
      }
    }
  }

  #blankLine() {
    return Array.from({ length: this.columns }, () => BLANK);
  }

  #keep(line) {
    if (this.other) return;
    this.above.push(line);
    if (this.above.length > KEPT) this.above.shift();
  }

  #control(character) {
    if (character === "\r") this.x = 0;
    else if (character === "\n" || character === "\v" || character === "\f") this.#down();
    else if (character === "\b") this.x = Math.max(0, Math.min(this.x, this.columns - 1) - 1);
    else if (character === "\t") this.x = Math.min(this.columns - 1, (Math.floor(this.x / 8) + 1) * 8);
  }

  #put(character) {
    const width = isWide(character) ? 2 : 1;
    if (this.x + width > this.columns) {
      if (this.wraps) {
        this.x = 0;
        this.#down();
      } else {
        this.x = this.columns - width;
      }
    }
    const line = this.lines[this.y];
    const cells = width === 2 ? [[character, this.look], ["", this.look]] : [[character, this.look]];
    if (!line[this.x][0]) line[this.x - 1] = BLANK; // clear the other half of a wide character
    if (!this.inserts && line[this.x + width]?.[0] === "") line[this.x + width] = BLANK;
    line.splice(this.x, this.inserts ? 0 : width, ...cells);
    line.length = this.columns;
    this.x += width;
  }

  #down() {
    if (this.y === this.bottom) this.#scroll(1);
    else this.y = Math.min(this.rows - 1, this.y + 1);
  }

  /** Scroll the lines between the margins up by `count`, or down if it is negative. */
  #scroll(count, from = this.top) {
    for (let done = 0; done < Math.min(Math.abs(count), this.rows); done += 1) {
      if (count > 0) {
        const [gone] = this.lines.splice(from, 1);
        if (from === 0) this.#keep(gone);
        this.lines.splice(this.bottom, 0, this.#blankLine());
      } else {
        this.lines.splice(this.bottom, 1);
        this.lines.splice(from, 0, this.#blankLine());
      }
    }
  }

  /** Process an escape sequence and return its length, or 0 if it is incomplete. */
  #escape(text, at) {
    const next = text[at + 1];
    if (next === undefined) return 0;
    if (next === "[") {
      const match = /^\u001b\[([<-?]?)([0-9;:]*)([ -/]*)([@-~])/.exec(text.slice(at, at + 200));
      if (!match) return text.length - at < 100 ? 0 : 2;
      this.#sequence(match[1], match[2].split(/[;:]/).map((parameter) => Number(parameter) || 0), match[4]);
      return match[0].length;
    }
    if (next === "]" || next === "P" || next === "^" || next === "_") {
      const end = /\u0007|\u001b\\/.exec(text.slice(at + 2));
      return end ? 2 + end.index + end[0].length : text.length - at > 4000 ? 2 : 0;
    }
    if ("()*+#%".includes(next)) return text[at + 2] === undefined ? 0 : 3;
    if (next === "7") this.#save();
    else if (next === "8") this.#restore();
    else if (next === "D") this.#down();
    else if (next === "E") [this.x] = [0, this.#down()];
    else if (next === "M") this.y === this.top ? this.#scroll(-1) : this.y = Math.max(0, this.y - 1);
    else if (next === "c") this.reset();
    return 2;
  }

  #save() {
    this.saved = { x: this.x, y: this.y, style: { ...this.style } };
  }

  #restore() {
    [this.x, this.y, this.style] = [this.saved.x, this.saved.y, { ...this.saved.style }];
    this.look = lookOf(this.style);
  }

  #sequence(mark, numbers, letter) {
    const [first = 0, second = 0] = numbers;
    const count = Math.max(1, first);
    const row = (value) => Math.max(0, Math.min(this.rows - 1, value));
    const column = (value) => Math.max(0, Math.min(this.columns - 1, value));
    const line = this.lines[this.y];
    const erase = (cells, from, to) => cells.fill([" ", this.style.back ? lookOf({ back: this.style.back }) : ""], from, to);
    this.x = letter === "m" || letter === "h" || letter === "l" ? this.x : column(this.x);
    switch (mark + letter) {
      case "A": this.y = row(this.y - count); break;
      case "B": case "e": this.y = row(this.y + count); break;
      case "C": case "a": this.x = column(this.x + count); break;
      case "D": this.x = column(this.x - count); break;
      case "E": [this.x, this.y] = [0, row(this.y + count)]; break;
      case "F": [this.x, this.y] = [0, row(this.y - count)]; break;
      case "G": case "`": this.x = column(count - 1); break;
      case "d": this.y = row(count - 1); break;
      case "H": case "f": [this.y, this.x] = [row(count - 1), column(Math.max(1, second) - 1)]; break;
      case "J":
        if (first === 0) erase(line, this.x);
        if (first === 1) erase(line, 0, this.x + 1);
        this.lines.forEach((otherLine, at) => { if (first >= 2 || (first === 0 && at > this.y) || (first === 1 && at < this.y)) erase(otherLine, 0); });
        break;
      case "K": erase(line, first === 0 ? this.x : 0, first === 1 ? this.x + 1 : this.columns); break;
      case "L": if (this.y <= this.bottom) this.#scroll(-count, Math.max(this.y, this.top)); break;
      case "M": if (this.y <= this.bottom) this.#deleteLines(count); break;
      case "P": line.splice(this.x, count); while (line.length < this.columns) line.push(BLANK); break;
      case "@": line.splice(this.x, 0, ...Array.from({ length: Math.min(count, this.columns) }, () => BLANK)); line.length = this.columns; break;
      case "X": erase(line, this.x, Math.min(this.columns, this.x + count)); break;
      case "S": this.#scroll(count); break;
      case "T": this.#scroll(-count); break;
      case "r":
        [this.top, this.bottom] = [row(count - 1), row((second || this.rows) - 1)];
        if (this.top >= this.bottom) [this.top, this.bottom] = [0, this.rows - 1];
        [this.x, this.y] = [0, 0];
        break;
      case "s": this.#save(); break;
      case "u": this.#restore(); break;
      case "n": if (first === 6) this.answer(`\u001b[${this.y + 1};${this.x + 1}R`); else if (first === 5) this.answer("\u001b[0n"); break;
      case "c": this.answer("\u001b[?1;2c"); break;
      case "m": this.#colour(numbers); break;
      case "h": case "l": if (first === 4) this.inserts = letter === "h"; break;
      case "?h": case "?l": for (const mode of numbers) this.#mode(mode, letter === "h"); break;
      default: // unsupported sequence
    }
  }

  #deleteLines(count) {
    for (let done = 0; done < Math.min(count, this.rows); done += 1) {
      this.lines.splice(this.y, 1);
      this.lines.splice(this.bottom, 0, this.#blankLine());
    }
  }

  #mode(number, isOn) {
    if (number === 1) this.keypad = isOn;
    else if (number === 7) this.wraps = isOn;
    else if (number === 25) this.showsCursor = isOn;
    else if (number === 2004) this.bracketed = isOn;
    else if (number === 47 || number === 1047 || number === 1049) {
      if (isOn && !this.other) {
        if (number === 1049) this.#save();
        this.other = this.lines;
        this.lines = Array.from({ length: this.rows }, () => this.#blankLine());
      } else if (!isOn && this.other) {
        this.lines = this.other;
        this.other = null;
        this.resize(this.columns, this.rows);
        if (number === 1049) this.#restore();
      }
    }
  }

  #colour(numbers) {
    for (let at = 0; at < numbers.length; at += 1) {
      const code = numbers[at];
      const place = code === 38 ? "fore" : code === 48 ? "back" : "";
      if (code === 0) this.style = {};
      else if (code === 1) this.style.bold = true;
      else if (code === 2) this.style.faint = true;
      else if (code === 4) this.style.under = true;
      else if (code === 7) this.style.inverse = true;
      else if (code === 22) this.style.bold = this.style.faint = false;
      else if (code === 24) this.style.under = false;
      else if (code === 27) this.style.inverse = false;
      else if (place && numbers[at + 1] === 5) {
        this.style[place] = basic(numbers[at + 2]);
        at += 2;
      } else if (place && numbers[at + 1] === 2) {
        this.style[place] = "";
        at += 4;
      } else if (code === 39) this.style.fore = "";
      else if (code === 49) this.style.back = "";
      else if (code >= 30 && code < 30 + COLOURS) this.style.fore = String(code - 30);
      else if (code >= 90 && code < 90 + COLOURS) this.style.fore = String(code - 90);
      else if (code >= 40 && code < 40 + COLOURS) this.style.back = String(code - 40);
      else if (code >= 100 && code < 100 + COLOURS) this.style.back = String(code - 100);
    }
    this.look = lookOf(this.style);
  }
}

/** Map one of 256 colours to the nearest of the theme's eight. Greys map to the default colour. */
function basic(number) {
  if (number < 16) return String(number % COLOURS);
  if (number >= 232) return "";
  const [red, green, blue] = [Math.floor((number - 16) / 36), Math.floor((number - 16) / 6) % 6, (number - 16) % 6];
  const most = Math.max(red, green, blue);
  if (most - Math.min(red, green, blue) < 2) return "";
  return String((red > most / 2 ? 1 : 0) + (green > most / 2 ? 2 : 0) + (blue > most / 2 ? 4 : 0));
}

function lookOf(style) {
  return [style.fore && `f${style.fore}`, style.back && `b${style.back}`, style.bold && "bold", style.faint && "faint", style.under && "under", style.inverse && "inverse"].filter(Boolean).join(" ");
}

function isWide(character) {
  return character > "\u10ff" && /[\u1100-\u115f\u2e80-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6]|[\u{1f300}-\u{1faff}]|[\u{20000}-\u{3fffd}]/u.test(character);
}
