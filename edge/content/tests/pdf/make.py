"""Writes the PDFs beside this file. It needs `pip install fpdf2 matplotlib pikepdf reportlab typst`."""

import os
from pathlib import Path

import fpdf
import matplotlib.pyplot as plt
import pikepdf
import typst
from reportlab.pdfgen.canvas import Canvas

TEXT = "Project bluebird: write to the office of ada@example.com"
os.chdir(Path(__file__).parent)

# A standard font, streams in ASCII85, and text outside the page's content.
canvas = Canvas("reportlab.pdf")
canvas.setTitle("in the title")
canvas.drawString(72, 720, TEXT)
canvas.beginForm("stamp")
canvas.drawString(72, 700, "in a form")
canvas.endForm()
canvas.doForm("stamp")
canvas.textAnnotation("in a note")
canvas.linkURL("mailto:in@link.example", (0, 0, 9, 9))
canvas.acroForm.textfield(name="field", value="in a field")
canvas.save()

# A composite font with a ToUnicode map.
document = fpdf.FPDF()
document.add_font("sans", fname=Path(plt.matplotlib.get_data_path()) / "fonts/ttf/DejaVuSans.ttf")
document.set_font("sans")
document.add_page()
document.cell(text=TEXT)
document.output("fpdf2.pdf")

# A Type 3 font with kerning, at an angle.
plt.figure().text(0.1, 0.1, TEXT, rotation=30)
plt.savefig("matplotlib.pdf")

# Ligatures, and then compressed objects.
typst.compile(TEXT.replace("@", "\\@").encode(), output="typst.pdf")
with pikepdf.open("typst.pdf", allow_overwriting_input=True) as file:
    file.save(object_stream_mode=pikepdf.ObjectStreamMode.generate)

with pikepdf.open("reportlab.pdf") as file:
    file.save("owner-password.pdf", encryption=pikepdf.Encryption(owner="owner", R=4))
    file.save("user-password.pdf", encryption=pikepdf.Encryption(owner="owner", user="user", R=4))
